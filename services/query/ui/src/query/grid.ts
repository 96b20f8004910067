/** The points in time of a graph. */

import { offset } from "../common/time";
import { shortestRange } from "./expression";
import type { Panel } from "./url";

/** All times in ms. */
export interface Grid {
  start: number;
  end: number;
  step: number;
  /** An additional last point at the current time. With a long step, `end` may be hours old. */
  now?: number;
}

const SECOND = 1_000;
const MINUTE = 60 * SECOND;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;
const STEPS = [
  ...[1, 2, 5, 10, 15, 30].map((n) => n * SECOND),
  ...[1, 2, 5, 10, 15, 30].map((n) => n * MINUTE),
  ...[1, 2, 3, 6, 12, 24].map((n) => n * HOUR),
];

/** Maximum number of points of a range query, as in Prometheus. */
export const MAX_POINTS = 11_000;

/** The step is reduced to the range of the expression, such as `[5m]`, if the graph then has at most this many points. */
const MAX_REDUCED_POINTS = 1_500;

/** Returns the step of a graph in ms: a round duration that gives about one point for every two pixels. */
export function stepOf({ step, range, exprs, exact: isExact }: Panel, width: number): number {
  if (step && isExact) return step;
  if (step) return Math.max(step, Math.ceil(range / (MAX_POINTS - 1)));
  const exact = range / Math.min(1_000, Math.max(200, width / 2));
  const round = STEPS.find((step) => step >= exact) ?? Math.ceil(exact / DAY) * DAY;
  // With a step longer than the range of a function like `rate`, samples between two points are ignored and peaks disappear.
  const shortest = Math.min(round, ...exprs.map((expr) => shortestRange(expr)?.millis ?? round));
  const reduced = STEPS.findLast((step) => step <= shortest) ?? round;
  return range / reduced <= MAX_REDUCED_POINTS ? Math.min(round, reduced) : round;
}

interface Context {
  /** Current time, in ms. */
  now: number;
  /** Width of the graph, in px. */
  width: number;
  /** Time zone. */
  zone: string;
}

/** Returns the points of a graph. They are multiples of the step, so that reloading the page does not change the curve. */
export function gridOf(panel: Panel, { now, width, zone }: Context): Grid {
  const step = stepOf(panel, width);
  const end = panel.end ?? now;
  if (panel.exact) return { start: end - panel.range, end: end - (panel.range % step), step };
  // Long steps are aligned to the days of the time zone.
  const zoneOffset = step > HOUR ? offset(end, zone) : 0;
  const align = (time: number) => Math.floor((time + zoneOffset) / step) * step - zoneOffset;
  const grid = { start: align(end - panel.range), end: align(end), step };
  return panel.end === undefined && now - grid.end > MINUTE ? { ...grid, now } : grid;
}

/** Returns the times of all points, in ms. */
export const pointsOf = ({ start, end, step, now }: Grid): number[] => [
  ...Array.from({ length: Math.round((end - start) / step) + 1 }, (_, i) => start + i * step),
  ...(now === undefined ? [] : [now]),
];

/** Returns the index of the point at a time. */
export const pointIndex = ({ start, end, step, now }: Grid, time: number): number =>
  now !== undefined && time > end + step / 1_000 && Math.abs(time - now) < SECOND
    ? Math.round((end - start) / step) + 1
    : Math.round((time - start) / step);
