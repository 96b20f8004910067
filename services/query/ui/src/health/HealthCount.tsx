import { useEffect } from "preact/hooks";
import { useApi } from "../api/useApi";
import { Badge } from "../common/controls";
import { Store, useStore } from "../common/store";
import type { Diagnosis } from "./findings";

/** How often the header asks, in ms, and the age of facts that it accepts. All browsers share one examination of this age. */
const INTERVAL = 60_000;
const MAX_AGE = "2m";

/** The last diagnosis that the header or the page has received. */
const latest = new Store<Diagnosis | undefined>(undefined);

/** Makes the header show the number of these findings. */
export function useCount(diagnosis?: Diagnosis): void {
  useEffect(() => diagnosis && latest.set(diagnosis), [diagnosis]);
}

/** The number of findings, or nothing if there are none. */
export function HealthCount() {
  useCount(useApi<Diagnosis>("doctor", { max_age: MAX_AGE }, INTERVAL).response?.data);
  const findings = useStore(latest)?.findings ?? [];
  if (!findings.length) return null;
  return (
    <span data-health-count>
      {" "}
      <Badge tone={findings[0]?.severity === "critical" ? "bad" : "warn"}>{findings.length}</Badge>
    </span>
  );
}
