import { useState } from "preact/hooks";
import { type Labels, seriesOf } from "../api/types";
import { useLoad } from "../api/useLoad";
import { Badge, Loading } from "../common/controls";
import { shortened } from "../common/format";
import { Icon } from "../common/icons";
import { Messages, Problem } from "../common/Messages";
import { Metric } from "../common/Metric";
import { labelMatcher } from "../common/promql";
import { Rows } from "../common/Rows";
import { differingLabels, joinsOf, type MatchGroup, matchGroups, obstacles, suggestedModifier } from "./matching";
import type { Requests } from "./request";
import { edited, type Expr } from "./syntax";

/** Maximum number of series on each side. */
const MAX_SERIES = 10_000;
/** Number of series that are shown for each side of a group. */
const EXAMPLES = 3;

interface Props extends Pick<Requests, "ask" | "time"> {
  source: string;
  onRun: (expr: string) => void;
}

/** Shows for each binary operator which series match, and why the others do not. */
export function VectorMatching(props: Props) {
  const [open, setOpen] = useState(0);
  return joinsOf(props.source).map((expr, i) => (
    <section key={i} class="stack" style={{ gap: "6px" }} data-matching>
      <h2>
        <button
          type="button"
          class="plain break"
          aria-expanded={open === i}
          onClick={() => setOpen(open === i ? -1 : i)}
        >
          <Icon name={open === i ? "down" : "right"} size={14} /> Matching in <code>{expr.text}</code>
        </button>
      </h2>
      {open === i && <Matches {...props} expr={expr} />}
    </section>
  ));
}

function Matches({ source, expr, ask, time, onRun }: Props & { expr: Expr }) {
  const { value, error } = useLoad(
    async (signal) => {
      const sides = await Promise.all(
        expr.args.map(({ text }) => ask("query", { query: text, time: time / 1_000, limit: MAX_SERIES + 1 }, signal)),
      );
      const [left = [], right = []] = sides.map(({ data }) => seriesOf(data).map((one) => one.metric));
      if (Math.max(left.length, right.length) > MAX_SERIES)
        throw new Error(
          `A side has more than ${MAX_SERIES.toLocaleString("en")} series. Add a matcher to the selectors.`,
        );
      const groups = matchGroups(expr, left, right);
      return {
        groups,
        modifier: suggestedModifier(expr, groups),
        warnings: [...new Set(sides.flatMap((side) => side.warnings))],
      };
    },
    `${expr.text} ${time}`,
    ask,
  );
  if (!value) return error ? <Problem error={error} title="The matching cannot be shown" /> : <Loading />;
  const { groups, modifier, warnings } = value;
  const count = (side: "left" | "right") =>
    [groups.filter((group) => group.state === "matched"), groups]
      .map((all) => all.flatMap((group) => group[side]).length.toLocaleString("en"))
      .join(" of ");
  const useModifier = () => {
    const [left, right] = expr.args.map(({ kind, text }) =>
      kind === "binary" || kind === "unary" ? `(${text})` : text,
    );
    onRun(
      edited(source, [{ ...expr, text: `${left} ${expr.name}${expr.isBool ? " bool" : ""} ${modifier} ${right}` }]),
    );
  };
  return (
    <>
      <Messages tone="warn" texts={warnings} />
      <p class="row">
        {count("left")} series on the left and {count("right")} on the right match.
        {expr.hasFill && " The fill modifier supplies values for missing partners."}
        {modifier && !expr.hasFill && (
          <button type="button" class="small" onClick={useModifier}>
            Use {modifier}
          </button>
        )}
      </p>
      <div class="scroll" style={{ maxHeight: "420px" }} tabIndex={0} role="group" aria-label="Matching series">
        <table class="stacking" style={{ tableLayout: "fixed" }}>
          <thead>
            <tr>
              <th>Left</th>
              <th>Right</th>
              <th>Result</th>
            </tr>
          </thead>
          <Rows items={groups} height={52} columns={3}>
            {(group) => (
              <tr>
                <Side series={group.left} />
                <Side series={group.right} />
                <td>
                  <Reason group={group} all={groups} />
                </td>
              </tr>
            )}
          </Rows>
        </table>
      </div>
    </>
  );
}

const Side = ({ series }: { series: Labels[] }) => (
  <td>
    {series.slice(0, EXAMPLES).map((labels, i) => (
      <div key={i}>
        <Metric labels={labels} />
      </div>
    ))}
    {series.length > EXAMPLES && <span class="dim">and {series.length - EXAMPLES} more</span>}
    {!series.length && <span class="dim">–</span>}
  </td>
);

function Reason({ group, all }: { group: MatchGroup; all: MatchGroup[] }) {
  if (group.state === "matched") return <Badge>match</Badge>;
  if (group.state === "ambiguous") {
    const labels = new Set([group.left, group.right].flatMap(differingLabels));
    return (
      <>
        <Badge tone="bad">ambiguous</Badge> Several series of one side differ only in <b>{[...labels].join(", ")}</b>.
      </>
    );
  }
  const side = group.left.length ? "right" : "left";
  const reasons = Object.entries(obstacles(group, all) ?? {}).map(([label, value]) =>
    value ? labelMatcher(label, shortened(value)) : `no label ${label}`,
  );
  return (
    <>
      <Badge tone="warn">no match</Badge>{" "}
      {reasons.length ? (
        <>
          The nearest series on the {side} has <b>{reasons.join(" and ")}</b>.
        </>
      ) : (
        `The ${side} side returned no series.`
      )}
    </>
  );
}
