/** Reads service level objectives from the recording rules that sloth and pyrra generate. */

import type { Labels, Series } from "../api/types";
import { selector } from "../common/format";
import { groupBy } from "../common/groupBy";
import { withoutLabels } from "../common/labels";
import { anyOf, labelMatcher } from "../common/promql";
import { parseDuration } from "../common/time";

const HOUR = 3_600_000;

export interface Slo {
  key: string;
  service: string;
  name: string;
  /** The cluster, and other labels that distinguish objectives with the same name. May be empty. */
  scope: string;
  /** Target ratio of good events, such as 0.999. Undefined if no rule records it. */
  objective?: number;
  /** Error ratio of each hour, the oldest first: time in ms and value. */
  errors: [number, number][];
  /** Events per second in each hour, by time in ms. Empty if no rule records them. */
  events: Map<number, number>;
  /** The latest error ratio. Undefined if it is no longer recorded. */
  current?: number;
  /** Expression for the recorded error ratio. */
  expr: string;
}

/** The names of error ratios end with their window. Pyrra derives it from that of the objective: 30 days give `1h4m`. */
const ERROR_RATIO = /^(slo:sli_error:ratio_rate|.+:burnrate)(\d\w+)$/;
/** Each objective of pyrra has a window within this factor of an hour. */
const MAX_FACTOR = 4;

const familyOf = (name = ""): string => ERROR_RATIO.exec(name)?.[1] ?? "";

/** Returns the factor between the window of an error ratio and an hour, or infinity for other metrics. */
function distanceOf(name = ""): number {
  const hours = (parseDuration(ERROR_RATIO.exec(name)?.[2] ?? "") ?? 0) / HOUR;
  return Math.max(hours, 1 / hours);
}

/** Returns a query for the error ratio of each objective whose window is nearest to an hour. It is empty if there are none. */
export function errorQuery(names: string[]): string {
  const all = names.filter((name) => distanceOf(name) < Infinity).sort((a, b) => distanceOf(a) - distanceOf(b));
  const near = [...groupBy(all, familyOf).values()].flatMap((family) =>
    family.filter((name, i) => i === 0 || distanceOf(name) <= MAX_FACTOR),
  );
  const windows = groupBy(
    all.filter((name) => near.includes(name)),
    (name) => name.slice(familyOf(name).length),
  );
  // The operator keeps the first of the series that differ only in their window.
  return [...windows.values()].map((same) => `{${anyOf("__name__", same)}}`).join(" or ignoring (sloth_window) ");
}

export const OBJECTIVES = "slo:objective:ratio or pyrra_objective";

/** The weight of each hour. It has the labels of the error ratio. */
export const EVENTS = "slo:sli_events:rate1h";

const idOf = ({ sloth_id, sloth_service, sloth_slo, slo }: Labels): string =>
  JSON.stringify([sloth_id ?? [sloth_service, sloth_slo].join("-"), slo]);
const withoutWindow = (labels: Labels): Labels => withoutLabels(labels, "__name__", "sloth_window");

/** Returns the target that agrees with an error ratio in the most labels and differs in none. Either may lack a label such as `cluster`. */
function objectiveOf(labels: Labels, candidates: Series[] = []): number | undefined {
  const shared = ({ metric }: Series) => Object.keys(labels).filter((label) => label in metric);
  const fitting = candidates.filter((one) => shared(one).every((label) => one.metric[label] === labels[label]));
  const most = Math.max(...fitting.map((one) => shared(one).length));
  const targets = new Set(fitting.filter((one) => shared(one).length === most).map((one) => Number(one.value?.[1])));
  return targets.size === 1 ? [...targets][0] : undefined;
}

/** `errors` has the results of `errorQuery` for each hour and for the current time, and `events` those of `EVENTS`. */
export function slosOf(errors: Series[], objectives: Series[], events: Series[] = []): Slo[] {
  const weights = new Map(events.map(({ metric, values = [] }) => [selector(withoutWindow(metric)), values]));
  const targets = groupBy(objectives, (one) => idOf(one.metric));
  const namesakes = groupBy(errors, (one) => idOf(one.metric));
  const all = groupBy(errors, ({ metric }) => familyOf(metric.__name__) + JSON.stringify(withoutWindow(metric)));
  return [...all].map(([key, series]) => {
    const { metric } = series[0]!;
    const labels = withoutWindow(metric);
    const others = namesakes.get(idOf(labels))?.filter((one) => one.metric.cluster === labels.cluster) ?? [];
    const own = Object.entries(labels).filter(([label, value]) => others.some((one) => one.metric[label] !== value));
    const nearest = series.toSorted((a, b) => distanceOf(a.metric.__name__) - distanceOf(b.metric.__name__));
    return {
      key,
      service: labels.sloth_service ?? labels.service ?? labels.job ?? "",
      name: labels.sloth_slo ?? labels.slo ?? metric.__name__ ?? "",
      scope: [labels.cluster, ...own.map(([label, value]) => labelMatcher(label, value))].filter(Boolean).join(", "),
      objective: objectiveOf(labels, targets.get(idOf(labels))),
      errors: series
        .flatMap((one) => one.values ?? [])
        .map(([t, text]): [number, number] => [t * 1_000, Number(text)])
        .filter(([, value]) => Number.isFinite(value))
        .sort(([a], [b]) => a - b),
      events: new Map(weights.get(selector(labels))?.map(([t, text]) => [t * 1_000, Number(text)])),
      current: series.map((one) => Number(one.value?.[1])).find(Number.isFinite),
      expr: [...new Set(nearest.map((one) => selector(one.metric)))].join(" or ignoring (sloth_window) "),
    };
  });
}

/** Returns the full hours of a period until now. They do not depend on the minute in which the page is loaded. */
export const hoursOf = ({ from, to }: Period, now: number): Period => ({
  from: Math.floor(from / HOUR) * HOUR,
  to: Math.floor(Math.min(now, to) / HOUR) * HOUR,
});

export interface Period {
  /** Unix time in ms. */
  from: number;
  to: number;
}

export interface BudgetUse {
  /** Remaining share of the error budget. Negative if the budget is exceeded. */
  remaining?: number;
  /** Error ratio. */
  ratio?: number;
  /** The number of hours with data. */
  hours?: number;
  /** The hour with the highest error ratio. */
  worst?: { at: number; ratio: number };
}

/** Returns the error ratio of some hours. Hours count by their events if all of these are known, and else equally. */
function meanOf(hours: [number, number][], events: Slo["events"]): number {
  const isWeighted = hours.every(([at]) => (events.get(at) ?? 0) > 0);
  const weight = (at: number) => (isWeighted ? (events.get(at) ?? 0) : 1);
  const sum = (of: (at: number, ratio: number) => number) => hours.reduce((sum, hour) => sum + of(...hour), 0);
  return sum((at, ratio) => weight(at) * ratio) / sum(weight);
}

/** Returns the use of the error budget in a period. The budget is that of the whole period, even if part of it is in the future. */
export function budgetUse({ errors, events, objective }: Slo, { from, to }: Period): BudgetUse {
  const inside = errors.filter(([at]) => at > from && at <= to);
  if (!inside.length) return {};
  const mean = meanOf(inside, events);
  const [at, ratio] = inside.reduce((worst, one) => (one[1] > worst[1] ? one : worst));
  const share = (inside.length * HOUR) / (to - from);
  const remaining = objective === undefined || objective >= 1 ? undefined : 1 - (mean * share) / (1 - objective);
  return { remaining, ratio: mean, hours: inside.length, worst: { at, ratio } };
}

/** Returns the mean error ratio in each period, undefined without data. */
export const errorsIn = ({ errors, events }: Slo, periods: Period[]): (number | undefined)[] =>
  periods.map(({ from, to }) => {
    const inside = errors.filter(([at]) => at > from && at <= to);
    return inside.length ? meanOf(inside, events) : undefined;
  });

export interface Achievement {
  /** `at risk`: the ratio is below the objective, but the budget of the running period is not used up. */
  verdict: "met" | "met so far" | "at risk" | "missed";
  /** Ratio of good events. */
  achieved: number;
  /** The share of the past hours of the period that have data. */
  coverage: number;
}

/** Returns whether the objective was achieved in a period. Undefined without data or without an objective. */
export function achievementOf(slo: Slo, period: Period, now: number): Achievement | undefined {
  const { ratio, remaining = 0, hours = 0 } = budgetUse(slo, period);
  if (ratio === undefined || slo.objective === undefined) return undefined;
  const [achieved, isOver, past] = [1 - ratio, now >= period.to, hoursOf(period, now)];
  // Rounding errors must not decide.
  const isMet = achieved >= slo.objective - 1e-12;
  const soFar = runsOut(slo, period, now) ? "at risk" : "met so far";
  const verdict = isMet ? (isOver ? "met" : soFar) : isOver || remaining <= 0 ? "missed" : "at risk";
  return { verdict, achieved, coverage: Math.min(1, (hours * HOUR) / (past.to - past.from)) };
}

/** Returns the current burn rate. At 1 the budget lasts exactly until the end of the period. */
export const burnRate = ({ current, objective }: Slo): number | undefined =>
  current === undefined || objective === undefined || objective >= 1 ? undefined : current / (1 - objective);

/** Returns whether the current burn rate uses up the remaining budget before the end of the period. */
export function runsOut(slo: Slo, period: Period, now: number): boolean {
  const [burn = 0, { remaining = 1 }] = [burnRate(slo), budgetUse(slo, period)];
  return now < period.to && burn > 1 && (burn * (period.to - now)) / (period.to - period.from) > remaining;
}
