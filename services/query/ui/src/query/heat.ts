/** Converts histograms over time to heat maps. */

import type { Labels } from "../api/types";
import { groupBy } from "../common/groupBy";
import { withoutLabels } from "../common/labels";
import { type Grid, pointIndex, pointsOf } from "./grid";
import type { PanelSeries } from "./result";

export interface Cell {
  /** Index of the point in time. */
  column: number;
  /** Indexes of the lower and upper bound in `edges`. */
  from: number;
  to: number;
  count: number;
}

export interface HeatMapData {
  labels: Labels;
  columns: number;
  /** All bucket bounds, ascending. They are drawn at equal distances, so that exponential buckets have the same height. */
  edges: number[];
  cells: Cell[];
  /** The largest count of a cell. */
  maxCount: number;
}

interface Bucket {
  column: number;
  lower: number;
  upper: number;
  count: number;
}

/** Native histograms may have hundreds of buckets. Neighbours are merged until at most this many rows remain. */
const MAX_ROWS = 40;

function heatMap(labels: Labels, buckets: Bucket[], grid: Grid): HeatMapData {
  const bounds = [...new Set(buckets.flatMap(({ lower, upper }) => [lower, upper]))].sort((a, b) => a - b);
  const indexes = new Map(bounds.map((bound, i) => [bound, i]));
  const merged = Math.max(1, Math.ceil((bounds.length - 1) / MAX_ROWS));
  const edges = bounds.filter((_, i) => i % merged === 0 || i === bounds.length - 1);
  const cells = new Map<string, Cell>();
  for (const { column, lower, upper, count } of buckets) {
    const from = Math.floor((indexes.get(lower) ?? 0) / merged);
    const to = Math.ceil((indexes.get(upper) ?? 0) / merged);
    const key = `${column} ${from} ${to}`;
    cells.set(key, { column, from, to, count: count + (cells.get(key)?.count ?? 0) });
  }
  const all = [...cells.values()];
  const maxCount = all.reduce((max, cell) => Math.max(max, cell.count), 0);
  return { labels, columns: pointsOf(grid).length, edges, cells: all, maxCount };
}

/** Returns the heat map of a native histogram. */
export function nativeHeatMap(
  { metric, histograms = [] }: Pick<PanelSeries, "metric" | "histograms">,
  grid: Grid,
): HeatMapData {
  const buckets = histograms.flatMap(([t, { buckets = [] }]) =>
    buckets.map(([, lower, upper, count]) => ({
      column: pointIndex(grid, t * 1_000),
      lower: Number(lower),
      upper: Number(upper),
      count: Number(count),
    })),
  );
  return heatMap(metric, buckets, grid);
}

const boundOf = ({ metric }: Pick<PanelSeries, "metric">): number =>
  metric.le === "+Inf" ? Infinity : Number(metric.le);

/** Tells whether all series are buckets of classic histograms. */
export const areClassicBuckets = (series: Pick<PanelSeries, "metric" | "values">[]): boolean =>
  series.length > 1 && series.every((one) => one.values && one.metric.le !== undefined);

/** Returns one heat map per classic histogram. Its buckets are series with cumulative counts up to the bound `le`. */
export function classicHeatMaps(series: PanelSeries[], grid: Grid): HeatMapData[] {
  const groups = groupBy(series, ({ metric }) => JSON.stringify(withoutLabels(metric, "le")));
  return [...groups.values()].map((group) => {
    const ordered = group.toSorted((a, b) => boundOf(a) - boundOf(b));
    const previous = new Map<number, { bound: number; count: number }>();
    const buckets: Bucket[] = [];
    for (const one of ordered) {
      const upper = boundOf(one);
      for (const [t, text] of one.values ?? []) {
        const column = pointIndex(grid, t * 1_000);
        const before = previous.get(column) ?? { bound: Math.min(0, upper), count: 0 };
        const count = Number(text) - before.count;
        if (count > 0) buckets.push({ column, lower: before.bound, upper, count });
        previous.set(column, { bound: upper, count: Math.max(before.count, Number(text)) });
      }
    }
    const labels = withoutLabels(group[0]?.metric ?? {}, "le");
    return heatMap(labels, buckets, grid);
  });
}
