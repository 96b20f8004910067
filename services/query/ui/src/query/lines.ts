/** Converts the series of a range query to the lines of a graph. */

import type { Labels, Sample } from "../api/types";
import { groupBy } from "../common/groupBy";
import { type Grid, pointIndex, pointsOf } from "./grid";
import type { PanelSeries } from "./result";

/** Statistics of the values in the legend. */
export interface LineStats {
  /** NaN if the series ends before the graph does. */
  last: number;
  min: number;
  mean: number;
  max: number;
  /** Time of the first maximum, in ms. */
  maxAt: number;
}

export interface Line extends LineStats {
  /** Identifies the series across results. */
  key: string;
  labels: Labels;
  exprIndex: number;
  /** Age of the samples relative to the position in the graph, for comparisons, in ms. */
  shift: number;
  samples: Sample[];
  /** False if only the statistics of the series were requested. */
  isLoaded: boolean;
}

const parseValue = (text: string): number => (text === "+Inf" ? Infinity : text === "-Inf" ? -Infinity : Number(text));

function statsOf({ values: samples = [], summary, shift }: PanelSeries, grid: Grid): LineStats {
  let [min, max, maxAt, sum, count] = summary?.count
    ? [
        parseValue(summary.min),
        parseValue(summary.max[1]),
        summary.max[0] * 1_000 + shift,
        parseValue(summary.sum),
        summary.count,
      ]
    : [Infinity, -Infinity, 0, 0, 0];
  const [lastAt = 0, lastText = "NaN"] = samples.at(-1) ?? summary?.last ?? [];
  // Earlier data have no point for the current time.
  const end = shift ? grid.end : (grid.now ?? grid.end);
  const last = Math.round(lastAt * 1_000) + shift >= end ? parseValue(lastText) : Number.NaN;
  for (const [t, text] of samples) {
    const value = parseValue(text);
    if (Number.isNaN(value)) continue;
    min = Math.min(min, value);
    if (value > max) [max, maxAt] = [value, t * 1_000 + shift];
    sum += value;
    count++;
  }
  return count ? { last, min, max, maxAt, mean: sum / count } : { last, min: last, max: last, maxAt: 0, mean: last };
}

/** Returns the difference of each series to its earlier data, at the times at which both have a value. */
export function differences(series: PanelSeries[]): PanelSeries[] {
  const keyOf = ({ exprIndex, metric }: PanelSeries) => `${exprIndex} ${JSON.stringify(metric)}`;
  const earlier = new Map(series.filter((one) => one.shift).map((one) => [keyOf(one), one]));
  return series.flatMap((one) => {
    const old = earlier.get(keyOf(one));
    if (one.shift || !old) return [];
    const before = new Map(old.values?.map(([t, text]) => [Math.round(t * 1_000) + old.shift, parseValue(text)]));
    const values = one.values?.flatMap(([t, text]): Sample[] => {
      const then = before.get(Math.round(t * 1_000));
      return then === undefined ? [] : [[t, String(parseValue(text) - then)]];
    });
    return [{ ...one, values }];
  });
}

export const linesOf = (series: PanelSeries[], grid: Grid): Line[] =>
  series.flatMap((one) => {
    const { metric: labels, values: samples, exprIndex, shift } = one;
    if (!samples) return [];
    const key = `${exprIndex} ${shift} ${JSON.stringify(labels)}`;
    return [{ key, labels, exprIndex, shift, samples, isLoaded: !one.summary, ...statsOf(one, grid) }];
  });

/** Returns one value per point of the graph, null where the line has no finite value. */
export function valuesOnGrid({ samples, shift }: Line, grid: Grid): (number | null)[] {
  const values: (number | null)[] = pointsOf(grid).map(() => null);
  for (const [t, text] of samples) {
    const value = parseValue(text);
    values[pointIndex(grid, t * 1_000 + shift)] = Number.isFinite(value) ? value : null;
  }
  return values;
}

/** Sorts lines by a statistic, the largest first unless `ascending`. Lines without values come last. */
export function sortLines(lines: Line[], by: keyof LineStats, ascending = false): Line[] {
  const value = (line: Line) => (Number.isNaN(line[by]) ? -Infinity : ascending ? -line[by] : line[by]);
  return lines.toSorted((a, b) => value(b) - value(a) || 0);
}

/** Returns up to `limit` lines, the largest first. Each expression has its share, because their values may differ in size. */
export function largestLines(lines: Line[], limit: number): Line[] {
  const groups = [...groupBy(sortLines(lines, "max"), (line) => String(line.exprIndex)).values()];
  const ranked = groups.flatMap((group) => group.map((line, rank) => ({ line, rank })));
  return ranked
    .sort((a, b) => a.rank - b.rank)
    .slice(0, limit)
    .map(({ line }) => line);
}

/** Returns the labels that have the same value in all series. A single series has none. */
export function commonLabels(all: Labels[]): Labels {
  const [first, ...rest] = all;
  if (!first || !rest.length) return {};
  return Object.fromEntries(
    Object.entries(first).filter(([label, value]) => rest.every((one) => one[label] === value)),
  );
}

/** Replaces `{{label}}` in a template by the value of the label. */
export const formatLegend = (template: string, labels: Labels): string =>
  template.replace(/\{\{\s*([^}\s]+)\s*\}\}/g, (_, label: string) => labels[label] ?? "");

/** Adds the values of all earlier columns to each column. Missing values stay missing and count as 0 for later columns. */
export function stack(columns: (number | null)[][]): (number | null)[][] {
  const sums: number[] = [];
  return columns.map((column) =>
    column.map((value, i) => {
      sums[i] = (sums[i] ?? 0) + (value ?? 0);
      return value === null ? null : (sums[i] ?? null);
    }),
  );
}

/** Returns the indexes of values without neighbours. They need a marker, because no line segment touches them. */
export function isolatedPoints(values: ArrayLike<number | null | undefined>): number[] {
  const indexes: number[] = [];
  for (let i = 0; i < values.length; i++) {
    if (values[i] != null && values[i - 1] == null && values[i + 1] == null) indexes.push(i);
  }
  return indexes;
}
