/** Draws lines with uPlot. */

import uPlot from "uplot";
import { groupBy } from "../common/groupBy";
import { offset } from "../common/time";
import { isolatedPoints, stack } from "./lines";
import type { Scale } from "./scales";
import { axisTexts } from "./units";

export interface ChartLine extends Scale {
  colour: string;
  isDashed: boolean;
  values: (number | null)[];
}

export interface ChartOptions {
  width: number;
  height: number;
  /** Unix times in seconds. */
  times: number[];
  lines: ChartLine[];
  isStacked: boolean;
  /** Minimum and maximum of the y axis. */
  limits: [number | undefined, number | undefined];
  /** Values that the left axis includes. */
  thresholds: number[];
  zone: string;
  textColour: string;
  gridColour: string;
  /** Called when the axes are known. */
  onReady: (chart: uPlot) => void;
  onHover: (hover: Hover | undefined) => void;
  /** Called with the selected time range, in ms. */
  onZoom: (from: number, to: number) => void;
}

/** The value nearest to the pointer. */
export interface Hover {
  /** Position of the pointer, in px. */
  left: number;
  top: number;
  /** Index of the point in time. */
  point: number;
  /** Index of the line. */
  line: number;
}

/** More lines are drawn thinner, which is much faster. */
const MAX_THICK_LINES = 20;

/** Returns the distance of a value of a line from the top of the graph, in px. */
export const topOf = (chart: uPlot, line: number, value: number): number =>
  chart.valToPos(value, chart.series[line + 1]?.scale ?? "y");

/** Formats of the time axis: minimum distance of the labels in seconds, format, and additions where the year or day changes. */
const TIME_FORMATS: (string | number | null)[][] = [
  [31_536_000, "{YYYY}", null, null, null, null, null, null, 1],
  [86_400, "{MM}-{DD}", "\n{YYYY}", null, null, null, null, null, 1],
  [60, "{HH}:{mm}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
  [1, "{HH}:{mm}:{ss}", "\n{YYYY}-{MM}-{DD}", null, "\n{MM}-{DD}", null, null, null, 1],
];

/** Returns the line nearest to the pointer, or the area that contains it in a stacked graph. */
function nearest(chart: uPlot, isStacked: boolean): Hover | undefined {
  const { idx, left = -1, top = -1 } = chart.cursor;
  if (idx == null || left < 0) return undefined;
  let [line, distance] = [-1, Infinity];
  for (let i = 1; i < chart.series.length; i++) {
    const height = chart.data[i]?.[idx];
    if (height == null) continue;
    const below = top - topOf(chart, i - 1, height);
    const away = isStacked && below < 0 ? 1e6 - below : Math.abs(below);
    if (away < distance) [line, distance] = [i - 1, away];
  }
  return line < 0 ? undefined : { left, top, line, point: idx };
}

/** uPlot formats dates in the browser's time zone. Returns a date that is shown there as the local time of another zone. */
function inZone(seconds: number, zone: string): Date {
  const clock = new Date(seconds * 1_000 + offset(seconds * 1_000, zone));
  return new Date(
    clock.getUTCFullYear(),
    clock.getUTCMonth(),
    clock.getUTCDate(),
    clock.getUTCHours(),
    clock.getUTCMinutes(),
    clock.getUTCSeconds(),
  );
}

/** Returns the range of the y axis: all values with a margin, and 0 if it is near. */
function yRange(
  values: (number | null)[],
  isStacked: boolean,
  [lower, upper]: (number | undefined)[] = [],
): [number, number] {
  const known = values.filter((value) => value !== null);
  if (!known.length) return [lower ?? 0, upper ?? 1];
  const [min, max] = [Math.min(...known), Math.max(...known)];
  const low = isStacked || (min > 0 && min < max * 0.5) ? Math.min(0, min) : min;
  const margin = (max - low) * 0.06 || Math.abs(max) * 0.1 || 1;
  const [from, to] = [lower ?? (low === 0 ? 0 : low - margin), upper ?? max + margin];
  return from < to ? [from, to] : [from, from + 1];
}

export function createChart(container: HTMLElement, chartOptions: ChartOptions): uPlot {
  const { times, lines, isStacked, zone, thresholds, limits, onHover, onZoom } = chartOptions;
  const sides = [lines.filter((line) => !line.isRight), lines.filter((line) => line.isRight)];
  // Each axis has its own stack, and so have the earlier data of a comparison.
  const stacks = isStacked ? [...groupBy(lines, (line) => `${line.isRight} ${line.isDashed}`).values()] : [];
  const heights = new Map(
    stacks.flatMap((all) => stack(all.map((line) => line.values)).map((values, i) => [all[i], values])),
  );
  const numbers = new Map(lines.map((line, i) => [line, i + 1]));
  const axis = {
    stroke: chartOptions.textColour,
    grid: { stroke: chartOptions.gridColour, width: 1 },
    ticks: { show: false },
    font: "12px system-ui, sans-serif",
  };
  const options: uPlot.Options = {
    width: chartOptions.width,
    height: chartOptions.height,
    padding: [12, 20, 0, 0],
    legend: { show: false },
    tzDate: (t) => (zone === "local" ? new Date(t * 1_000) : inZone(t, zone)),
    cursor: {
      drag: { x: true, y: false, setScale: false },
      points: { show: false },
      y: false,
    },
    scales: {
      y: { range: (_, min, max) => yRange([min, max, ...thresholds], isStacked, limits) },
      right: { range: (_, min, max) => yRange([min, max], isStacked) },
    },
    axes: [
      { ...axis, values: TIME_FORMATS, space: 70 },
      ...sides.map(([first, ...rest], i): uPlot.Axis => ({
        ...axis,
        ...(i ? { scale: "right", side: 1, grid: { show: !sides[0]?.length, ...axis.grid } } : {}),
        show: first !== undefined,
        space: 44,
        values: (_, marks) =>
          axisTexts(marks, first && rest.every((line) => line.unit === first.unit) ? first.unit : "none"),
        size: (_, texts) => Math.max(36, 14 + 7 * Math.max(0, ...(texts ?? []).map((text) => text.length))),
      })),
    ],
    series: [
      {},
      ...lines.map(({ colour, isDashed, isRight }) => ({
        scale: isRight ? "right" : "y",
        stroke: colour,
        width: lines.length > MAX_THICK_LINES ? 1 : 1.6,
        dash: isDashed ? [6, 5] : undefined,
        fill: isStacked ? `color-mix(in srgb, ${colour} 45%, transparent)` : undefined,
        points: {
          filter: (chart: uPlot, i: number, show: boolean) => (show ? null : isolatedPoints(chart.data[i] ?? [])),
          size: 4,
        },
      })),
    ],
    // The area of each line ends at the line below it.
    bands: stacks.flatMap((all) =>
      all.slice(1).map((line, i): uPlot.Band => ({ series: [numbers.get(line)!, numbers.get(all[i]!)!] })),
    ),
    hooks: {
      ready: [chartOptions.onReady],
      setCursor: [(chart) => onHover(nearest(chart, isStacked))],
      setSelect: [
        (chart) => {
          const { left, width } = chart.select;
          if (width > 4) onZoom(chart.posToVal(left, "x") * 1_000, chart.posToVal(left + width, "x") * 1_000);
          chart.setSelect({ left: 0, top: 0, width: 0, height: 0 }, false);
        },
      ],
    },
  };
  return new uPlot(options, [times, ...lines.map((line) => heights.get(line) ?? line.values)], container);
}
