import { useMemo, useState } from "preact/hooks";
import { useIsExternal } from "../api/sources";
import { seriesOf } from "../api/types";
import { useLoad } from "../api/useLoad";
import { useSettings } from "../app/settings";
import { breakable } from "../common/BreakableText";
import { IconButton, Loading, Select } from "../common/controls";
import { selector } from "../common/format";
import { Messages, Problem } from "../common/Messages";
import { Metric } from "../common/Metric";
import { labelName } from "../common/promql";
import { briefAll } from "../common/time";
import type { RuleGroup } from "../rules/types";
import { type Cause, inputsOf, meanQuery, rank } from "./causes";
import classes from "./CauseRanking.module.css";
import type { GraphProps } from "./Graph";
import { LabelMenu, type Picked } from "./LabelMenu";
import { unitOf, withUnit } from "./units";

/** Maximum number of series that are compared. */
const MAX_SERIES = 50_000;
/** Number of label values that are listed. */
const MAX_CAUSES = 8;

type Props = Omit<GraphProps, "panel"> & { mark: number };

/** Returns the end of the time after the mark that is compared. A longer time would hide a short peak. */
const endOf = ({ grid, mark, result }: Props): number =>
  Math.min(result.time, mark + Math.max(grid.step, Math.round((grid.end - grid.start) / 4)));

/** Lists the label values that changed most at the marked time, also those that the expression aggregates away. */
export default function CauseRanking(props: Props) {
  const { result, grid, mark, change } = props;
  const { zone } = useSettings();
  const isExternal = useIsExternal();
  const rules = useLoad(
    (signal) => result.ask<{ groups: RuleGroup[] }>("rules", { type: "record" }, signal),
    result.panel.tenant,
  );
  const inputs = useMemo(() => {
    if (!isExternal || !(rules.value ?? rules.error)) return undefined;
    const all = rules.value?.data.groups.flatMap((group) => group.rules) ?? [];
    return [...new Set(result.panel.exprs.flatMap((expr) => inputsOf(expr, all, isExternal)))];
  }, [rules.value, rules.error, isExternal]);
  const [chosen, choose] = useState<string>();
  const input = chosen ?? inputs?.[0];
  const [start, middle, end] = briefAll([grid.start, mark, endOf(props)], zone);
  return (
    <aside class={`stack ${classes.ranking}`} aria-label="Causes" data-causes>
      <div class="row">
        <h2 class="grow">Causes of the change</h2>
        <IconButton quiet small icon="close" label="Close the causes" onClick={() => change({ causes: false })} />
      </div>
      <p class="dim small">
        The mean from {start} to {middle} is compared with the mean from then to {end}. A click in the graph chooses
        another time.
      </p>
      {!inputs && <Loading />}
      {inputs?.length === 0 && <p>The expression reads no series.</p>}
      {input && inputs && (
        <>
          {inputs.length > 1 ? (
            <Select
              label="Compared series"
              value={input}
              options={inputs.map((one) => ({ value: one, label: one }))}
              onChange={choose}
            />
          ) : (
            <code class="break">{breakable(input)}</code>
          )}
          <Causes {...props} input={input} end={endOf(props)} />
        </>
      )}
    </aside>
  );
}

function Causes({ result, grid, mark, change, input, end }: Props & { input: string; end: number }) {
  const [picked, setPicked] = useState<Picked>();
  const { value: ranking, error } = useLoad(
    async (signal) => {
      const { resolution } = result.panel;
      const options = {
        limit: MAX_SERIES,
        max_source_resolution: resolution === "auto" ? grid.step / 5_000 : resolution,
      };
      const mean = (from: number, to: number) =>
        result.ask("query", { query: meanQuery(input, to - from, grid.step), time: to / 1_000, ...options }, signal);
      // The marked point is the first one after the change.
      const [before, after] = await Promise.all([mean(grid.start - 1, mark - 1), mean(mark - 1, end)]);
      return {
        ...rank(seriesOf(before.data), seriesOf(after.data)),
        hasPast: seriesOf(before.data).length > 0,
        warnings: [...new Set([...before.warnings, ...after.warnings])],
      };
    },
    `${input} ${mark}`,
    result,
  );
  if (!ranking) return error ? <Problem error={error} /> : <Loading />;
  const unit = unitOf(input);
  const values = ({ before, after }: Pick<Cause, "before" | "after">) =>
    [before, after].map((value) => withUnit(Number(value.toPrecision(4)), unit)).join(" → ");
  // The thresholds and axes belong to the previous expression.
  const show = (expr: string) =>
    change({ exprs: [expr], mark, thresholds: undefined, unit: undefined, yMin: undefined, yMax: undefined });
  return (
    <>
      <Messages tone="warn" texts={ranking.warnings} />
      <p>
        All series: <b>{values(ranking)}</b>
        {!ranking.hasPast && <span class="dim"> (no data before this time)</span>}
      </p>
      {!ranking.causes.length && <p class="dim">No label value stands out.</p>}
      <ol>
        {ranking.causes.slice(0, MAX_CAUSES).map((cause) => (
          <li key={selector(cause.labels)} style={{ "--share": `${Math.min(100, 100 * cause.share)}%` }}>
            <button
              type="button"
              class="plain grow"
              title="Show a line for each value of this label"
              onClick={() => show(`sum by (${Object.keys(cause.labels).map(labelName).join(", ")}) (${input})`)}
            >
              <Metric labels={cause.labels} />
              <span class="row small">
                <span class="grow">
                  {Math.round(100 * cause.share)} % of the {ranking.after > ranking.before ? "rise" : "fall"}
                </span>
                <span class="dim">{values(cause)}</span>
              </span>
            </button>
            <IconButton
              quiet
              small
              icon="more"
              label={`Filter or group by ${selector(cause.labels)}`}
              onClick={(event) => setPicked({ metric: cause.labels, at: event.currentTarget as HTMLElement })}
            />
          </li>
        ))}
      </ol>
      {picked && (
        <LabelMenu
          picked={picked}
          onClose={() => setPicked(undefined)}
          // A recorded metric does not have the labels of its inputs.
          onRewrite={(rewrite) =>
            result.panel.exprs.some((expr) => expr.includes(input))
              ? change({ exprs: result.panel.exprs.map(rewrite), mark })
              : show(rewrite(input))
          }
        />
      )}
    </>
  );
}
