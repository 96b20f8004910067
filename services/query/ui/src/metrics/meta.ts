/** Metadata of metrics: type, help text and unit. */
import { metricSelector } from "../common/promql";
import { withMatcher } from "../query/expression";

export interface Meta {
  type: string;
  help: string;
  unit: string;
}

export type Metadata = Record<string, Meta[]>;

/** Returns the metadata of a metric. The series of a histogram or summary have those of the name without the suffix. */
export function metaOf(metadata: Metadata, name: string): Meta | undefined {
  return (metadata[name] ?? metadata[name.replace(/_(bucket|count|sum|total|created)$/, "")])?.[0];
}

/** Adds a matcher for all names to a selector. The server then does not count the request as a use of the metric. */
export const survey = (selector: string): string => withMatcher(selector, { label: "__name__", op: "=~", value: ".+" });

/** Returns a useful first query for a metric of this type. */
export function firstQuery(name: string, meta?: Meta): string {
  const selector = metricSelector(name);
  if (name.endsWith("_bucket")) return `histogram_quantile(0.9, sum by (le) (rate(${selector}[5m])))`;
  if (meta?.type === "histogram" && !/_(sum|count)$/.test(name))
    return `histogram_quantile(0.9, sum(rate(${selector}[5m])))`;
  const counts = meta?.type === "counter" || /_(total|count|sum)$/.test(name);
  return counts ? `sum(rate(${selector}[5m]))` : selector;
}
