import { useMemo } from "preact/hooks";
import { lacksData } from "../api/sources";
import { useApi } from "../api/useApi";
import { Badge } from "../common/controls";
import { ago } from "../common/format";

interface UnusedMetrics {
  metrics: string[];
  /** Time for which the use of metrics is known. At most 30 days. */
  seconds: number;
}

const MONTH = 30 * 86_400;

export interface Usage {
  unused: Set<string>;
  /** Such as `30 d`. */
  period: string;
  isMonth: boolean;
}

/** Returns the metrics that no query and no rule has used. Undefined if that is not known: a missing source may have rules. */
export function useUsage(): Usage | undefined {
  const { response } = useApi<UnusedMetrics>("status/unused_metrics");
  return useMemo(() => {
    if (!response?.data.seconds || lacksData(response)) return undefined;
    const { metrics, seconds } = response.data;
    return { unused: new Set(metrics), period: ago(seconds * 1_000), isMonth: seconds >= MONTH };
  }, [response]);
}

/** Marks a metric that has not been used for 30 days. A shorter time says too little. */
export const UnusedBadge = ({ name, usage }: { name: string; usage?: Usage }) =>
  usage?.isMonth && usage.unused.has(name) ? <Badge>unused for 30 days</Badge> : null;
