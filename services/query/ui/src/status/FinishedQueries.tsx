import { useApi } from "../api/useApi";
import { useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { Choice } from "../common/controls";
import { took } from "../common/format";
import { Problem } from "../common/Messages";
import { time } from "../common/time";
import { type QueryRun, QueryTable } from "./QueryTable";

/** All runs of one query in the last hour. Time, bytes and samples are totals, and the memory is the maximum. */
interface ExpensiveQuery extends Pick<QueryRun, "seconds" | "bytes" | "samples" | "memory"> {
  count: number;
  longest: number;
  slowest: QueryRun;
}

/** Refresh interval, in ms. */
const INTERVAL = 10_000;
const LISTS = [
  { value: "expensive", label: "Most expensive" },
  { value: "latest", label: "Latest" },
];

export function FinishedQueries() {
  const [list, setList] = useParam("show", "expensive");
  return (
    <section class="card">
      <div class="row">
        <h2>Finished in the last hour</h2>
        <Choice label="List" value={list} options={LISTS} onChange={setList} />
      </div>
      {list === "latest" ? <Latest /> : <Expensive />}
    </section>
  );
}

function Expensive() {
  const { response, error } = useApi<ExpensiveQuery[]>("status/top_queries", {}, INTERVAL);
  if (!response) return error && <Problem error={error} />;
  return (
    <>
      <p class="dim small">The link, the client and the range are those of the longest run.</p>
      <QueryTable
        name="expensive"
        rows={response.data.map((all) => ({ ...all.slowest, ...all }))}
        columns={{
          Runs: (all) => all.count.toLocaleString("en"),
          Longest: (all) => took(all.longest * 1_000),
          "Total time": (all) => took(all.seconds * 1_000),
        }}
      />
    </>
  );
}

function Latest() {
  const { response, error } = useApi<QueryRun[]>("status/finished_queries", {}, INTERVAL);
  const { zone } = useSettings();
  if (!response) return error && <Problem error={error} />;
  return (
    <QueryTable
      name="latest"
      rows={response.data}
      columns={{ Time: (run) => took(run.seconds * 1_000), Began: (run) => time(run.began, zone).slice(11) }}
    />
  );
}
