import type { Labels } from "../api/types";
import { labelValue } from "../common/BreakableText";
import { duration } from "../common/format";
import { Metric } from "../common/Metric";
import { letterOf } from "./expression";
import { formatLegend, type Line } from "./lines";
import type { Scale } from "./scales";
import { withUnit } from "./units";

/** How the series of a graph are named. */
export interface LegendFormat {
  /** Labels with the same value in all series. They are shown once, above the legend. */
  common: Labels;
  /** A template such as `{{instance}}`, or an empty string for all labels. */
  template: string;
  exprs: string[];
  /** The scale of each expression. */
  scales: Scale[];
}

export const formatValue = (value: number, line: Line, { scales }: LegendFormat, digits?: number): string =>
  Number.isNaN(value) ? "–" : withUnit(value, scales[line.exprIndex]?.unit ?? "none", digits);

/** The name of a series in the legend and in the tooltip. */
export function SeriesLabel({ line, format }: { line: Line; format: LegendFormat }) {
  const { labels, exprIndex, shift } = line;
  return (
    <span>
      {format.exprs.length > 1 && <b>{letterOf(exprIndex)} </b>}
      {format.template ? (
        formatLegend(format.template, labels) || "{}"
      ) : !Object.keys(labels).length ? (
        <code>{labelValue(format.exprs[exprIndex] ?? "")}</code>
      ) : (
        <Metric labels={labels} without={Object.keys(format.common)} />
      )}
      {format.scales[exprIndex]?.isRight && <span class="dim"> right axis</span>}
      {shift > 0 && <span class="dim"> {duration(shift)} earlier</span>}
    </span>
  );
}
