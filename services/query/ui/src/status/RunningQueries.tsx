import { useState } from "preact/hooks";
import { callApi } from "../api/client";
import { took } from "../common/format";
import { Problem } from "../common/Messages";
import { type QueryRun, QueryTable } from "./QueryTable";

export function RunningQueries({ queries, refresh }: { queries: QueryRun[]; refresh: () => void }) {
  const [error, setError] = useState<Error>();
  const cancel = (id: string) =>
    void callApi("status/cancel_query", { id }, { method: "POST" })
      .then(() => setError(undefined), setError)
      .then(refresh);
  return (
    <section class="card">
      <h2>Running queries</h2>
      {error && <Problem error={error} title="The query could not be cancelled" />}
      <QueryTable
        name="running"
        rows={queries}
        columns={{
          "Running for": (query) => took(query.seconds * 1_000),
          Action: ({ id }) => (
            <button type="button" class="small" onClick={() => cancel(id)}>
              Cancel
            </button>
          ),
        }}
      />
    </section>
  );
}
