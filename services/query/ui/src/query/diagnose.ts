/** Finds out why a query returns no data, and suggests corrections. */

import type { Params } from "../api/client";
import { type QueryData, seriesOf } from "../api/types";
import { duration } from "../common/format";
import { labelMatcher, metricSelector } from "../common/promql";
import { similar } from "../common/similar";
import { brief } from "../common/time";
import { selectorsOf, shortestRange, withMatcher, withMetric, withRange } from "./expression";
import type { Selector } from "./syntax";
import type { Panel } from "./url";

export interface Hint {
  text: string;
  /** Buttons that change the panel. */
  fixes: { label: string; change: Partial<Panel> }[];
}

const HOUR = 3_600_000;
/** How far back older data are searched, in ms. */
const SEARCHED = 30 * 24 * HOUR;
/** Values that are suggested if none is similar. */
const MAX_VALUES = 3;

/** Returns the data of an API response. It fails if data are missing, because the hints would be false. */
export type Ask = <T>(path: string, params: Params) => Promise<T>;

const querySeries = (path: string, params: Params, ask: Ask) => ask<QueryData>(path, params).then(seriesOf);

/** Returns the last step of a range query that has a result. All times are in ms. */
async function lastStep(query: string, from: number, to: number, step: number, ask: Ask): Promise<number | undefined> {
  const range = { start: from / 1_000, end: to / 1_000, step: step / 1_000 };
  const [count] = await querySeries("query_range", { query, ...range, max_source_resolution: "auto" }, ask);
  const last = count?.values?.at(-1);
  return last && last[0] * 1_000;
}

/** Returns the time of the last data of a selector before `time`, in ms. It is exact to 2 hours. */
const lastDataBefore = (time: number, selector: string, ask: Ask) =>
  lastStep(`count(present_over_time(${selector}[2h]))`, time - SEARCHED, time, 2 * HOUR, ask);

/** Returns a hint if the selector contains a label or a value that does not exist. */
async function checkMatchers(expr: string, selector: Selector, ask: Ask): Promise<Hint | undefined> {
  const metric = selector.metric && metricSelector(selector.metric);
  for (const { label, op, value } of selector.matchers) {
    const path = `label/${encodeURIComponent(label)}/values`;
    const values = await ask<string[]>(path, { "match[]": metric || undefined, dedup: undefined });
    if (op !== "=" || !value || values.includes(value)) continue;
    const name = selector.metric || "any metric";
    if (!values.length) return { text: `There is no label ${label} in ${name}.`, fixes: [] };
    const suggestions = similar(value, values);
    const fixes = (suggestions.length ? suggestions : values.slice(0, MAX_VALUES)).map((one) => ({
      label: labelMatcher(label, one),
      change: { exprs: [withMatcher(expr, { label, op, value: one })] },
    }));
    return { text: `No series of ${name} has ${labelMatcher(label, value)}.`, fixes };
  }
  return undefined;
}

/** Returns a hint if a selector has no data at `time`. */
async function checkSelector(
  expr: string,
  selector: Selector,
  metrics: string[],
  time: number,
  zone: string,
  ask: Ask,
): Promise<Hint | undefined> {
  const { metric, text } = selector;
  if (metric && !metrics.includes(metric)) {
    const fixes = similar(metric, metrics).map((name) => ({
      label: name,
      change: { exprs: [withMetric(expr, metric, name)] },
    }));
    return { text: `There is no metric ${metric}.${fixes.length ? " Did you mean:" : ""}`, fixes };
  }
  const last = await lastDataBefore(time, text, ask);
  if (last === undefined) {
    const hint = await checkMatchers(expr, selector, ask);
    return hint ?? { text: `${text} had no data in the 30 days before this time.`, fixes: [] };
  }
  if (last >= time - 3 * HOUR) return undefined;
  // The data can end at any time in the 2 hours before `last`.
  const end = (await lastStep(`count(${text})`, last - 2 * HOUR, last, HOUR / 60, ask)) ?? last;
  const fixes = [{ label: "Go to this time", change: { end } }];
  return { text: `${text} has data only until about ${brief(end, zone)}.`, fixes };
}

/** Returns the median distance of the samples of a selector, in ms. */
async function sampleInterval(selector: string, time: number, ask: Ask): Promise<number | undefined> {
  const [series] = await querySeries("query", { query: `${selector}[2h]`, time: time / 1_000, limit: 1 }, ask);
  const times = (series?.values ?? []).map(([t]) => t);
  const intervals = times.slice(1).map((t, i) => t - (times[i] ?? t));
  return intervals.length ? (intervals.sort((a, b) => a - b)[intervals.length >> 1] ?? 0) * 1_000 : undefined;
}

/** Returns hints for an expression that has no result at `time` (ms). */
export async function diagnose(expr: string, time: number, zone: string, ask: Ask): Promise<Hint[]> {
  const selectors = selectorsOf(expr);
  const metrics = await ask<string[]>("label/__name__/values", {});
  for (const selector of selectors) {
    const hint = await checkSelector(expr, selector, metrics, time, zone, ask);
    if (hint) return [hint];
  }
  const [first] = selectors;
  if (!first) return [];
  const range = shortestRange(expr);
  const interval = range && (await sampleInterval(first.text, time, ask));
  if (range && !interval) return [{ text: `${first.text} has fewer than two samples: a range needs two.`, fixes: [] }];
  if (range && interval && range.millis < 2 * interval) {
    const longer = duration(Math.ceil((4 * interval) / 60_000) * 60_000);
    const fixes = [{ label: `Use [${longer}]`, change: { exprs: [withRange(expr, range.text, longer)] } }];
    return [{ text: `There is one sample every ${duration(interval)}: [${range.text}] is too short.`, fixes }];
  }
  return [
    {
      text: "All selectors have data, but an operator or a comparison removes all series.",
      fixes: [{ label: "Explain the expression", change: { tab: "explain" } }],
    },
  ];
}
