/** Elements above the lines of a graph. They change without drawing the lines again. */
import { useMemo } from "preact/hooks";
import type uPlot from "uplot";
import { useSettings } from "../app/settings";
import { type Store, useStore } from "../common/store";
import { time } from "../common/time";
import { type Hover, topOf } from "./chart";
import classes from "./Graph.module.css";
import type { Grid } from "./grid";
import { type Line, valuesOnGrid } from "./lines";
import { formatValue, type LegendFormat, SeriesLabel } from "./SeriesLabel";
import { withUnit } from "./units";
import type { Unit } from "./url";

/** The value under the pointer, or only a line if the pointer is in the legend. */
export type Pointed = (Partial<Hover> & { line: number }) | undefined;

/** Width of a graph that has room for a tooltip beside the pointer, in px. */
const MIN_WIDTH = 850;

function pathOf(chart: uPlot, line: number): string {
  const values = Array.from(chart.data[line + 1] ?? []);
  const position = (value: number, i: number) =>
    `${chart.valToPos(chart.data[0][i]!, "x")},${topOf(chart, line, value)}`;
  return values
    .map((value, i) => (value == null ? "" : (values[i - 1] == null ? "M" : "L") + position(value, i)))
    .join("");
}

interface Props {
  chart: uPlot;
  grid: Grid;
  pointed: Store<Pointed>;
  drawn: Line[];
  format: LegendFormat;
  colourOf: (line: Line) => string;
}

/** Emphasises the line under the pointer and shows its value. */
export function Highlight({ chart, grid, pointed, drawn, format, colourOf }: Props) {
  const { line: index = -1, point, left = 0, top = 0 } = useStore(pointed) ?? {};
  const { zone } = useSettings();
  const line = drawn[index];
  const shape = useMemo(() => line && { path: pathOf(chart, index), values: valuesOnGrid(line, grid) }, [chart, line]);
  const [width, height] = [chart.bbox.width / devicePixelRatio, chart.bbox.height / devicePixelRatio];
  const at = chart.data[0][point ?? 0] ?? 0;
  // The tooltip is on the side of the pointer with more room. In a narrow graph, it is above or below the pointer.
  const beside = (isBefore: boolean) => (isBefore ? "calc(-100% - 16px)" : "16px");
  const place = {
    left: `${left}px`,
    top: `${top}px`,
    translate: `${width < MIN_WIDTH ? `${(-100 * left) / width}%` : beside(left > width / 2)} ${beside(top > height / 2)}`,
  };
  return (
    <div aria-live="polite" data-tooltip>
      {line && (
        <svg class={classes.highlight} data-dims={drawn.length > 1 || undefined} aria-hidden="true">
          <path d={shape?.path} stroke={colourOf(line)} stroke-dasharray={line.shift ? "6 5" : undefined} />
          {point !== undefined && (
            <circle
              cx={chart.valToPos(at, "x")}
              cy={topOf(chart, index, chart.data[index + 1]?.[point] ?? 0)}
              r={4}
              fill={colourOf(line)}
            />
          )}
        </svg>
      )}
      {line && point !== undefined && (
        <div class={classes.tip} style={place}>
          <div class="dim small">{time(at * 1_000 - line.shift, zone)}</div>
          <b>
            <span class={classes.mark} style={{ background: colourOf(line) }} />
            {formatValue(shape?.values[point] ?? Number.NaN, line, format, 5)}
          </b>
          <div>
            <SeriesLabel line={line} format={{ ...format, common: {} }} />
          </div>
        </div>
      )}
    </div>
  );
}

interface GuidesProps {
  chart: uPlot;
  thresholds: number[];
  unit: Unit;
  mark?: number;
}

/** Horizontal lines for thresholds, and a vertical one for the marked time. */
export function Guides({ chart, thresholds, unit, mark }: GuidesProps) {
  const { zone } = useSettings();
  const share = (value: number, scale: string) => {
    const { min, max } = chart.scales[scale] ?? {};
    return (100 * (value - (min ?? NaN))) / ((max ?? NaN) - (min ?? NaN));
  };
  const isVisible = (percent: number) => percent >= 0 && percent <= 100;
  const left = share((mark ?? NaN) / 1_000, "x");
  return (
    <>
      {thresholds
        .filter((value) => isVisible(share(value, "y")))
        .map((value) => (
          <div key={value} class={classes.threshold} style={{ bottom: `${share(value, "y")}%` }} data-threshold>
            <span>Threshold {withUnit(value, unit, 5)}</span>
          </div>
        ))}
      {isVisible(left) && (
        <div class={classes.moment} style={{ left: `${left}%` }} data-mark>
          <span>{time(mark ?? 0, zone).slice(11, 16)}</span>
        </div>
      )}
    </>
  );
}
