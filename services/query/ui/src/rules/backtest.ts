/** Finds the times at which an alerting rule would have fired, from the results of its expression. */
import { callApi } from "../api/client";
import { splitMessages } from "../api/sources";
import { type Labels, type QueryData, type Series, seriesOf } from "../api/types";
import { duration } from "../common/format";
import { withoutLabels } from "../common/labels";
import { withMatcher } from "../query/expression";
import { conditionOf } from "../query/rewrite";
import { type Episode, keyOf } from "./history";

/** Number of evaluations in one range query. */
const STEPS = 1_440;
const MAX_SERIES = 1_000;
export const MAX_EVALUATIONS = 200_000;
/** The expression is tested for data at this many times. */
const PROBES = 200;

/** A rule and the time to try it in. All times are in ms. */
export interface Trial {
  query: string;
  /** The external labels of each Prometheus that evaluates the rule over its own series. Empty for a rule over all data. */
  scopes?: Labels[];
  hold: number;
  keepFiringFor: number;
  interval: number;
  range: number;
}

/** Parses the values of the parameter `scope`, and leaves out invalid ones. */
export function parseScopes(texts: string[]): Labels[] {
  return texts.flatMap((text) => {
    try {
      const pairs = Object.entries(JSON.parse(text) as object);
      return pairs.every(([, value]) => typeof value === "string") ? [Object.fromEntries<string>(pairs)] : [];
    } catch {
      return [];
    }
  });
}

/** Restricts an expression to the series of one Prometheus. */
export const scoped = (query: string, scope: Labels): string =>
  Object.entries(scope).reduce((expr, [label, value]) => withMatcher(expr, { label, op: "=", value }), query);

/** Consecutive evaluations at which the expression had a result, from the first to the last. */
type Run = [first: number, last: number];

export type Runs = Map<string, { labels: Labels; runs: Run[] }>;

/** Adds the result of a range query. Results must be added in the order of their times. */
export function addRuns(all: Runs, series: Series[], interval: number): void {
  const times = new Map<string, number[]>();
  for (const { metric, values = [], histograms = [] } of series) {
    // Alerts have no metric name.
    const labels = withoutLabels(metric, "__name__");
    const key = keyOf(labels);
    if (!all.has(key)) all.set(key, { labels, runs: [] });
    times.set(key, [...(times.get(key) ?? []), ...[...values, ...histograms].map(([t]) => Math.round(t * 1_000))]);
  }
  for (const [key, steps] of times) {
    const runs = all.get(key)?.runs ?? [];
    for (const t of steps.sort((a, b) => a - b)) {
      const last = runs.at(-1);
      if (last && t <= last[1] + interval) last[1] = t;
      else runs.push([t, t]);
    }
  }
}

/** An alert from the time at which it became pending to the evaluation that ended it. */
export interface Activation extends Episode {
  firedAt: number;
}

/** Applies `for` and `keep_firing_for` as Prometheus does. The oldest activation comes first. */
export function activationsOf(all: Runs, { hold, keepFiringFor, interval }: Trial): Activation[] {
  const inSteps = (millis: number) => Math.ceil(millis / interval) * interval;
  const activations = [...all.values()].flatMap(({ labels, runs }) => {
    const own: Activation[] = [];
    for (const [from, last] of runs) {
      let current = own.at(-1);
      if (!current?.hasFired || from > current.to) {
        const firedAt = from + inSteps(hold);
        own.push((current = { labels, from, to: last, firedAt, hasFired: firedAt <= last }));
      }
      current.to = last + interval + (current.hasFired ? inSteps(keepFiringFor) : 0);
    }
    return own;
  });
  return activations.sort((a, b) => a.from - b.from);
}

export interface Outcome {
  activations: Activation[];
  /** The time of the last evaluation. */
  end: number;
  /** The reasons why there may have been more alerts. */
  warnings: string[];
  /** The first time at which the values in the conditions exist. Undefined if they never do. */
  hasDataSince?: number;
}

/** Evaluates a rule over raw data. `onProgress` gets the finished share. */
export async function backtest(
  trial: Trial,
  signal: AbortSignal,
  onProgress: (share: number) => void,
): Promise<Outcome> {
  const { query, interval, range } = trial;
  const end = Math.floor(Date.now() / interval) * interval;
  const start = end - Math.floor(range / interval) * interval;
  const runs: Runs = new Map();
  const warnings = new Set<string>();
  const load = async (query: string, from: number, to: number, step: number) => {
    const steps = { start: from / 1_000, end: to / 1_000, step: step / 1_000 };
    const params = { query, ...steps, max_source_resolution: "0s", limit: MAX_SERIES };
    const response = await callApi<QueryData>("query_range", params, { signal });
    const messages = splitMessages(response);
    for (const text of [...messages.missing, ...messages.warnings]) warnings.add(text);
    return seriesOf(response.data);
  };
  for (let from = start; from <= end; from += STEPS * interval) {
    onProgress((from - start) / range);
    for (const scope of trial.scopes?.length ? trial.scopes : [{}]) {
      const series = await load(scoped(query, scope), from, Math.min(end, from + (STEPS - 1) * interval), interval);
      const alerts = series.map((one) => ({ ...one, metric: { ...scope, ...one.metric } }));
      addRuns(runs, alerts, interval);
    }
    if (runs.size >= MAX_SERIES) throw new Error(`The expression has ${MAX_SERIES} or more series. Narrow it down.`);
  }
  const activations = activationsOf(runs, trial);
  // An expression without data never fires, which would look like a quiet alert.
  const probe = conditionOf(query).exprs.map((expr) => `count(${expr})`);
  const step = Math.max(1, Math.floor(range / PROBES / interval)) * interval;
  const probed = await load(probe.join(" or "), end - Math.floor(range / step) * step, end, step).catch(
    () => undefined,
  );
  const firsts = [(probed?.[0]?.values?.[0]?.[0] ?? Infinity) * 1_000, activations[0]?.from ?? Infinity];
  const first = probed ? Math.min(...firsts) : start;
  const hasDataSince = first === Infinity ? undefined : first <= start + step ? start : first;
  return { activations, end, warnings: [...warnings], hasDataSince };
}

/** Returns the rule for a rule file. */
export function ruleText(name: string, { query, hold, keepFiringFor }: Trial): string {
  const lines = query.trim().replaceAll("\n", "\n    ");
  const option = (key: string, millis: number) => (millis ? `\n  ${key}: ${duration(millis)}` : "");
  const title = /^[a-z_]\w*$/i.test(name) ? name : JSON.stringify(name);
  return `- alert: ${title}\n  expr: |\n    ${lines}${option("for", hold)}${option("keep_firing_for", keepFiringFor)}`;
}
