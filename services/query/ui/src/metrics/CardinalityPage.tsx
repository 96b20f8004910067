import type { ComponentChildren } from "preact";
import { useApi } from "../api/useApi";
import { useParam } from "../app/location";
import { BreakableText } from "../common/BreakableText";
import { Select } from "../common/controls";
import { short } from "../common/format";
import { Link } from "../common/Link";
import { Page } from "../common/Page";
import { labelMatcher, labelName } from "../common/promql";
import { queryLink } from "../query/url";
import { Growth } from "./Growth";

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

/** Metrics and labels with the most series in the memory of the Prometheus servers, in all clusters or in one. */
export default function CardinalityPage() {
  const [cluster, setCluster] = useParam("cluster");
  const match = cluster ? `{${labelMatcher("cluster", cluster)}}` : undefined;
  const state = useApi<Head>("status/tsdb", { limit: 20, "match[]": match });
  const clusters = useApi<string[]>("label/cluster/values").response?.data ?? [];
  const options = [...new Set([...clusters, cluster])].filter(Boolean);
  const tools = (
    <Select
      label="Cluster"
      value={cluster}
      onChange={setCluster}
      options={[{ value: "", label: "All clusters" }, ...options.map((name) => ({ value: name, label: name }))]}
    />
  );
  return (
    <Page title="Cardinality" tools={tools} state={state}>
      {(head) => (
        <>
          <section class="card">
            <p>
              <b data-series-count={head.headStats.numSeries}>{head.headStats.numSeries.toLocaleString("en")}</b> series
              are in the memory of the Prometheus servers.
            </p>
            <Growth count={(offset) => `sum by (cluster) (prometheus_tsdb_head_series${match ?? ""}${offset})`} />
          </section>
          <div class="grid">
            <Top title="Series by metric" rows={head.seriesCountByMetricName}>
              {(name) => (
                <Link to={`explore?metric=${encodeURIComponent(name)}`}>
                  <BreakableText text={name} />
                </Link>
              )}
            </Top>
            <Top title="Series by label and value" rows={head.seriesCountByLabelValuePair}>
              {(name) => {
                const [label = "", ...rest] = name.split("=");
                const pair = `{${labelMatcher(label, rest.join("="))}}`;
                return (
                  <Link to={queryLink(`topk(50, count by (__name__) (${pair}))`)}>
                    <BreakableText text={name} />
                  </Link>
                );
              }}
            </Top>
            <Top title="Values by label" rows={head.labelValueCountByLabelName}>
              {(name) => (
                <Link to={queryLink(`topk(50, count by (${labelName(name)}) ({${labelMatcher(name, "", "!=")}}))`)}>
                  {name}
                </Link>
              )}
            </Top>
          </div>
        </>
      )}
    </Page>
  );
}

interface TopProps {
  title: string;
  rows: Statistic[];
  children: (name: string) => ComponentChildren;
}

function Top({ title, rows, children }: TopProps) {
  const most = Math.max(1, ...rows.map((row) => row.value));
  return (
    <section class="card">
      <h2>{title}</h2>
      <table>
        <tbody>
          {rows.map(({ name, value }) => (
            <tr
              key={name}
              style={{
                background: `linear-gradient(90deg, var(--accent-soft) ${(100 * value) / most}%, transparent 0)`,
              }}
            >
              <td class="mono small">{children(name)}</td>
              <td class="num">{short(value)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}
