import { useState } from "preact/hooks";
import { callApi } from "../api/client";
import type { Labels } from "../api/types";
import { ago } from "../common/format";
import { Problem } from "../common/Messages";
import { Rows } from "../common/Rows";
import { SomeLabelSets } from "./EndpointRow";
import classes from "./Endpoints.module.css";

/** An address or DNS name whose data are missing. */
export interface AbsentEndpoint {
  address: string;
  component: string;
  labelSets: Labels[];
  since: string;
  problem: string;
  canBeDeclaredGone: boolean;
}

/** Endpoints whose data are missing, with a way to stop expecting them. */
export function Absent({ absent, now, refresh }: { absent: AbsentEndpoint[]; now: number; refresh: () => void }) {
  const [error, setError] = useState<Error>();
  const declareGone = (address: string) => {
    if (!confirm(`Is ${address} gone for good? Answers without its data will count as complete.`)) return;
    void callApi("endpoints/gone", { address }, { method: "POST" })
      .then(() => setError(undefined), setError)
      .then(refresh);
  };
  return (
    <section class="card" style={{ padding: 0 }}>
      <div class={classes.head}>
        <h2>Expected but missing</h2>
      </div>
      {error && <Problem error={error} title="The endpoint is still expected" />}
      <Rows items={absent} height={70}>
        {({ address, component, labelSets, since, problem, canBeDeclaredGone }) => (
          <div key={address} class={classes.line} data-absent={address}>
            <div>
              <b class="mono break">{address}</b>
              <div class="dim small">
                {component || "endpoint"}, missing for {ago(Math.max(0, now - Date.parse(since)))}
              </div>
            </div>
            <div>
              {canBeDeclaredGone ? (
                <button
                  type="button"
                  class="small"
                  aria-label={`Gone for good: ${address}`}
                  onClick={() => declareGone(address)}
                >
                  Gone for good
                </button>
              ) : (
                <span class="dim small">Expected while it is configured</span>
              )}
            </div>
            <div class="break">{problem}</div>
            <SomeLabelSets labelSets={labelSets} />
          </div>
        )}
      </Rows>
    </section>
  );
}
