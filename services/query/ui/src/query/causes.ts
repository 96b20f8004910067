/** Finds the label values that explain a change in a graph. */
import type { IsExternal } from "../api/sources";
import type { Labels, Series } from "../api/types";
import { duration } from "../common/format";
import { groupBy } from "../common/groupBy";
import type { Rule } from "../rules/types";
import { withMatcher, withMetric } from "./expression";
import { type Grid, pointsOf } from "./grid";
import { linesOf, valuesOnGrid } from "./lines";
import type { PanelSeries } from "./result";
import { narrowed } from "./rewrite";
import { type Expr, exprOf, flatten, isComparison, isScalar, type Selector } from "./syntax";

/** Returns the marked time if it is in the graph, or else the time at which the sum of the first expression changes most. */
export function splitTime(series: PanelSeries[], grid: Grid, mark?: number): number {
  const points = pointsOf(grid);
  if (mark !== undefined && mark > grid.start && mark < points.at(-1)! + grid.step)
    return Math.min(mark, points.at(-1)!);
  const lines = linesOf(
    series.filter((one) => !one.exprIndex && !one.shift && !one.summary),
    grid,
  );
  const columns = lines.map((line) => valuesOnGrid(line, grid));
  const sums = points.flatMap((at, i) =>
    columns.some((values) => values[i] !== null)
      ? [{ at, sum: columns.reduce((sum, values) => sum + (values[i] ?? 0), 0) }]
      : [],
  );
  const mean = sums.reduce((all, { sum }) => all + sum, 0) / sums.length;
  // The cumulative deviation from the mean is largest where the level changes.
  let [best, largest, deviation] = [points[points.length >> 1]!, 0, 0];
  for (const { at, sum } of sums) {
    if (Math.abs(deviation) > largest) [best, largest] = [at, Math.abs(deviation)];
    deviation += sum - mean;
  }
  return best;
}

/** Recording rules are followed to this depth. Rules can form a cycle. */
const MAX_RULE_DEPTH = 4;

/** Returns the expressions of the rules that record the series of a selector, restricted to these series. */
function recordedFrom({ metric, matchers }: Selector, rules: Rule[], isExternal: IsExternal): string[] {
  const records = ({ type, name, labels }: Rule) =>
    type === "recording" &&
    name === metric &&
    matchers.every(({ label, op, value }) => op !== "=" || (labels[label] ?? value) === value);
  const queries = rules.filter(records).map(({ query, labels }) =>
    matchers.reduce((expr, matcher) => {
      const fixed = labels[matcher.label];
      if (fixed === undefined) return narrowed(expr, matcher);
      return isExternal(matcher.label, fixed) ? withMatcher(expr, matcher) : expr;
    }, query),
  );
  return [...new Set(queries)];
}

/** Returns the largest parts of an expression that still have the series of one selector, with all their labels. */
function inputsIn(expr: Expr): string[] {
  if (isScalar(expr)) return [];
  const parts = flatten(expr);
  const selectors = parts.flatMap((part) => part.selector ?? []);
  if (expr.kind === "call" && expr.name === "histogram_quantile") {
    // Quantiles cannot be added up. The sum of the observations shows where they grew.
    const buckets = selectors[0]?.metric ?? "";
    return expr.args.flatMap(inputsIn).map((input) => withMetric(input, buckets, buckets.replace(/_bucket$/, "_sum")));
  }
  const hidesSeries = (part: Expr) =>
    part.kind === "aggregation" ||
    isComparison(part) ||
    (part.kind === "call" && /^(absent|histogram_quantile|vector)/.test(part.name));
  return selectors.length === 1 && expr.kind !== "range" && !parts.some(hidesSeries)
    ? [expr.text]
    : expr.args.flatMap(inputsIn);
}

/** Returns the inputs of an expression. Those of a recording rule come before its result, because they have more labels. */
export function inputsOf(source: string, rules: Rule[], isExternal: IsExternal, depth = 0): string[] {
  const inputs = inputsIn(exprOf(source)).flatMap((input) => {
    const selector = flatten(exprOf(input)).find((part) => part.selector)?.selector;
    const queries = selector && depth < MAX_RULE_DEPTH ? recordedFrom(selector, rules, isExternal) : [];
    // The inputs of one of several rules would explain only a part of the series.
    return queries.length === 1 ? [...inputsOf(queries[0]!, rules, isExternal, depth + 1), input] : [input];
  });
  return [...new Set(inputs)];
}

/** Returns a query for the mean of each series over a time. A series counts as 0 while only others exist, so that the means add up. */
export function meanQuery(input: string, length: number, step: number): string {
  const window = `[${duration(Math.max(step, length))}:${duration(step)}]`;
  return `sum_over_time((${input})${window}) / scalar(count_over_time(count(${input})${window}))`;
}

export interface Cause {
  /** Label values that all select the same series. */
  labels: Labels;
  before: number;
  after: number;
  /** Share of the total change. It exceeds 1 if other series moved in the opposite direction. */
  share: number;
}

export interface Ranking {
  before: number;
  after: number;
  causes: Cause[];
}

/** Label values with a smaller share of the change are not listed. */
const MIN_SHARE = 0.02;

/** Ranks label values. The best one accounts for all of the change with few of the series. */
export function rank(earlier: Series[], later: Series[]): Ranking {
  const bySeries = new Map<string, { id: number; metric: Labels; before: number; after: number }>();
  for (const [key, all] of [
    ["before", earlier],
    ["after", later],
  ] as const) {
    for (const { metric, value, histogram } of all) {
      const mean = Number(value?.[1] ?? histogram?.[1].sum);
      const one = bySeries.get(JSON.stringify(metric)) ?? { id: bySeries.size, metric, before: 0, after: 0 };
      bySeries.set(JSON.stringify(metric), { ...one, [key]: mean });
    }
  }
  const series = [...bySeries.values()].filter((one) => Number.isFinite(one.before + one.after));
  const sums = (all: typeof series) => ({
    before: all.reduce((sum, one) => sum + one.before, 0),
    after: all.reduce((sum, one) => sum + one.after, 0),
  });
  const total = sums(series);
  const change = total.after - total.before;
  if (Math.abs(change) <= 1e-9 * Math.abs(total.before)) return { ...total, causes: [] };
  const names = new Set(series.flatMap((one) => Object.keys(one.metric)));
  const pairs = [...names].flatMap((label) =>
    [...groupBy(series, (one) => one.metric[label] ?? "")].map(([value, members]) => ({ label, value, members })),
  );
  const causes = [...groupBy(pairs, ({ members }) => members.map((one) => one.id).join()).values()].map((same) => {
    const { members } = same[0]!;
    const { before, after } = sums(members);
    const share = (after - before) / change;
    const score = Math.min(share, 1 / share) * (1 - members.length / series.length);
    return { labels: Object.fromEntries(same.map(({ label, value }) => [label, value])), before, after, share, score };
  });
  const relevant = causes.filter(({ share, score }) => share >= MIN_SHARE && (score > 0 || series.length === 1));
  return { ...total, causes: relevant.sort((a, b) => b.score - a.score) };
}
