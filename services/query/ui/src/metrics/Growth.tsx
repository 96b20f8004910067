import { useApi } from "../api/useApi";
import { type QueryData, type Series, seriesOf } from "../api/types";

const countOf = (all: Series[], cluster: string): number | undefined => {
  const series = all.find((one) => (one.metric.cluster ?? "") === cluster);
  return series && Number(series.value?.[1]);
};

const format = (count?: number, signDisplay?: "exceptZero"): string =>
  count === undefined ? "–" : count.toLocaleString("en", { signDisplay });

/** Number of series by cluster, now and a day ago if there are data of that time. `count` returns the query for an offset, which may be empty. */
export function Growth({ count }: { count: (offset: string) => string }) {
  const now = useApi<QueryData>("query", { query: count("") });
  const before = useApi<QueryData>("query", { query: count(" offset 1d") });
  const [today, yesterday] = [seriesOf(now.response?.data), seriesOf(before.response?.data)];
  if (!now.response || !before.response || !(today.length || yesterday.length)) return null;
  const hasPast = yesterday.length > 0;
  const clusters = [...new Set([...today, ...yesterday].map((one) => one.metric.cluster ?? ""))].sort();
  return (
    <table data-growth>
      <thead>
        <tr>
          <th>Cluster</th>
          <th class="num">Series now</th>
          {hasPast && <th class="num">A day ago</th>}
          {hasPast && <th class="num">Change</th>}
        </tr>
      </thead>
      <tbody>
        {clusters.map((cluster) => {
          const [current, previous] = [countOf(today, cluster), countOf(yesterday, cluster)];
          const change = current === undefined || previous === undefined ? undefined : current - previous;
          return (
            <tr key={cluster}>
              <td>{cluster || "–"}</td>
              <td class="num">{format(current)}</td>
              {hasPast && <td class="num">{format(previous)}</td>}
              {hasPast && <td class="num">{format(change, "exceptZero")}</td>}
            </tr>
          );
        })}
      </tbody>
    </table>
  );
}
