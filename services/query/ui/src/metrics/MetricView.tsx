import { lacksData, splitMessages } from "../api/sources";
import type { Labels } from "../api/types";
import { useApi } from "../api/useApi";
import { labelValue } from "../common/BreakableText";
import { Badge, Loading } from "../common/controls";
import { withoutLabels } from "../common/labels";
import { Link } from "../common/Link";
import { Messages, Problem } from "../common/Messages";
import { labelMatcher, metricSelector } from "../common/promql";
import { queryLink } from "../query/url";
import { Growth } from "./Growth";
import { firstQuery, type Meta, survey } from "./meta";

/** Maximum number of series that are requested. */
const LIMIT = 10_000;
/** Number of values that are shown for each label. */
const EXAMPLES = 6;

/** Returns the labels with their values and the number of series of each value. Labels with the most values come first. */
function labelsOf(series: Labels[]): [string, [string, number][]][] {
  const labels = new Map<string, Map<string, number>>();
  for (const one of series) {
    for (const [label, value] of Object.entries(withoutLabels(one, "__name__"))) {
      const values = labels.get(label) ?? new Map<string, number>();
      labels.set(label, values.set(value, (values.get(value) ?? 0) + 1));
    }
  }
  return [...labels]
    .map(([label, values]): [string, [string, number][]] => [label, [...values].sort((a, b) => b[1] - a[1])])
    .sort((a, b) => b[1].length - a[1].length);
}

export function MetricView({ name, meta }: { name: string; meta?: Meta }) {
  const match = metricSelector(name);
  const { response, error } = useApi<Labels[]>("series", { "match[]": survey(match), limit: LIMIT });
  const query = firstQuery(name, meta);
  const series = response?.data;
  return (
    <div class="stack">
      <div>
        <h2 class="mono break">{name}</h2>
        <p class="row">
          {meta && <Badge>{meta.type}</Badge>}
          {meta?.unit && <Badge>{meta.unit}</Badge>}
          {series && (
            <span class="dim">
              {series.length.toLocaleString("en")}
              {(series.length >= LIMIT || lacksData(response)) && " or more"} series
            </span>
          )}
        </p>
        <p>{meta?.help || "No help text."}</p>
        <p class="row">
          <code class="break">{query}</code>
          <Link to={queryLink(query, "graph")}>Graph</Link>
          <Link to={queryLink(match)}>All series</Link>
          <Link to={`cardinality?${new URLSearchParams({ match, change: "1d" })}`}>Growth by label</Link>
        </p>
      </div>
      {error && <Problem error={error} />}
      {!response && !error && <Loading />}
      {response && <Messages tone="warn" texts={splitMessages(response).missing} />}
      <Growth count={(offset) => `count by (cluster) (${survey(match)}${offset})`} />
      {series && (
        <div class="scroll">
          <table data-labels>
            <thead>
              <tr>
                <th>Label</th>
                <th class="num">Values</th>
                <th>Series by value</th>
              </tr>
            </thead>
            <tbody>
              {labelsOf(series).map(([label, values]) => (
                <tr key={label}>
                  <td class="mono" style={{ whiteSpace: "nowrap" }}>
                    {label}
                  </td>
                  <td class="num">{values.length.toLocaleString("en")}</td>
                  <td>
                    {values.slice(0, EXAMPLES).map(([value, count]) => (
                      <span key={value} style={{ marginRight: "12px" }}>
                        <Link to={queryLink(metricSelector(name, [labelMatcher(label, value)]))}>
                          <bdi>{labelValue(value)}</bdi>
                        </Link>{" "}
                        <span class="dim">{count.toLocaleString("en")}</span>
                      </span>
                    ))}
                  </td>
                </tr>
              ))}
            </tbody>
          </table>
        </div>
      )}
    </div>
  );
}
