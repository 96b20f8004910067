import { useApi } from "../api/useApi";
import { Page } from "../common/Page";
import { FinishedQueries } from "./FinishedQueries";
import type { QueryRun } from "./QueryTable";
import { RunningQueries } from "./RunningQueries";

/** Refresh interval of the running queries, in ms. */
const INTERVAL = 2_000;

export default function QueriesPage() {
  const running = useApi<QueryRun[]>("status/active_queries", {}, INTERVAL);
  return (
    <Page title="Queries" state={running}>
      {(queries) => (
        <>
          <RunningQueries queries={queries} refresh={running.refresh} />
          <FinishedQueries />
        </>
      )}
    </Page>
  );
}
