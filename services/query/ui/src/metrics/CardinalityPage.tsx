import type { ComponentChildren } from "preact";
import { type ApiResponse, callApi } from "../api/client";
import { useApi } from "../api/useApi";
import { useLoad } from "../api/useLoad";
import { useParam } from "../app/location";
import { BreakableText, labelValue } from "../common/BreakableText";
import { Select } from "../common/controls";
import { short } from "../common/format";
import { Link } from "../common/Link";
import { Page } from "../common/Page";
import { labelName } from "../common/promql";
import { withMatcher } from "../query/expression";
import { queryLink } from "../query/url";
import { Growth } from "./Growth";
import { type Cardinality, Change, type Count, loadCardinality, NoPast, RankingTools } from "./ranking";
import { UnusedBadge, useUsage } from "./usage";

interface Statistic {
  name: string;
  value: number;
}

interface Head {
  headStats: { numSeries: number };
  seriesCountByMetricName: Statistic[];
  labelValueCountByLabelName: Statistic[];
  memoryInBytesByLabelName: Statistic[];
  seriesCountByLabelValuePair: Statistic[];
}

/** Number of rows in each table. */
const LIMIT = 20;

/** Loads the statistics that the Prometheus servers have ready. This costs much less than counting series. */
async function loadHeads(match: string, signal: AbortSignal): Promise<ApiResponse<Cardinality>> {
  const { data, ...response } = await callApi<Head>("status/tsdb", { limit: LIMIT, "match[]": match }, { signal });
  const counts = (all: Statistic[]) => all.map(({ name, value }) => ({ name, count: value }));
  const pairs = data.seriesCountByLabelValuePair.map(({ name: pair, value: count }) => {
    const [name = "", ...rest] = pair.split("=");
    return { name, value: rest.join("="), count };
  });
  return {
    ...response,
    data: {
      series: { name: "", count: data.headStats.numSeries },
      metrics: counts(data.seriesCountByMetricName),
      labels: counts(data.labelValueCountByLabelName),
      pairs,
    },
  };
}

/** Metrics, labels and label values with the most series, or with the largest change. */
export default function CardinalityPage() {
  const [cluster, setCluster] = useParam("cluster");
  const [selector] = useParam("match");
  const [change] = useParam("change");
  const match = cluster ? withMatcher(selector || "{}", { label: "cluster", op: "=", value: cluster }) : selector;
  const isCounted = Boolean(selector || change);
  const { value: response, error } = useLoad(
    (signal) => (isCounted ? loadCardinality(match, change, LIMIT, signal) : loadHeads(match, signal)),
    `${selector} ${cluster} ${change}`,
  );
  const usage = useUsage();
  const countLink = (by: string, label: string, op: string, value = "") =>
    queryLink(`topk(50, count by (${labelName(by)}) (${withMatcher(match || "{}", { label, op, value })}))`);
  const clusters = useApi<string[]>("label/cluster/values").response?.data ?? [];
  const options = [...new Set([...clusters, cluster])].filter(Boolean);
  const tools = (
    <>
      <RankingTools first="Size" />
      {options.length > 0 && (
        <Select
          label="Cluster"
          value={cluster}
          onChange={setCluster}
          options={[{ value: "", label: "All clusters" }, ...options.map((name) => ({ value: name, label: name }))]}
        />
      )}
    </>
  );
  return (
    <Page title="Cardinality" tools={tools} state={{ response, error }}>
      {(all) => (
        <>
          <section class="card">
            <p>
              <b data-series-count={all.series.count}>{all.series.count.toLocaleString("en")}</b> series{" "}
              {isCounted ? "have samples in the last 15 minutes" : "are in the memory of the Prometheus servers"}.
              {change && (
                <>
                  {" "}
                  Change: <Change {...all.series} />
                </>
              )}
            </p>
            <NoPast {...all} />
            {!isCounted && (
              <Growth count={(offset) => `sum by (cluster) (prometheus_tsdb_head_series${match}${offset})`} />
            )}
          </section>
          <div class="grid">
            <Top title="Series by metric" rows={all.metrics}>
              {({ name }) => (
                <>
                  <Link to={`explore?metric=${encodeURIComponent(name)}`}>
                    <BreakableText text={name} />
                  </Link>{" "}
                  <UnusedBadge name={name} usage={usage} />
                </>
              )}
            </Top>
            <Top title="Series by label and value" rows={all.pairs}>
              {({ name, value = "" }) => (
                <Link to={countLink("__name__", name, "=", value)}>
                  {name}={labelValue(value)}
                </Link>
              )}
            </Top>
            <Top title="Values by label" rows={all.labels}>
              {({ name }) => <Link to={countLink(name, name, "!=")}>{name}</Link>}
            </Top>
          </div>
        </>
      )}
    </Page>
  );
}

interface TopProps {
  title: string;
  rows: Count[];
  children: (row: Count) => ComponentChildren;
}

function Top({ title, rows, children }: TopProps) {
  const sizeOf = ({ count, before = 0 }: Count) => Math.abs(count - before);
  const most = Math.max(1, ...rows.map(sizeOf));
  return (
    <section class="card">
      <h2>{title}</h2>
      <table>
        <tbody>
          {rows.map((row) => (
            <tr
              key={`${row.name}=${row.value}`}
              style={{
                background: `linear-gradient(90deg, var(--accent-soft) ${(100 * sizeOf(row)) / most}%, transparent 0)`,
              }}
            >
              <td class="mono small">{children(row)}</td>
              <td class="num">{short(row.count)}</td>
              {row.before !== undefined && (
                <td class="num">
                  <Change {...row} />
                </td>
              )}
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
