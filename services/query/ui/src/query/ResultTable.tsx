import { useMemo, useState } from "preact/hooks";
import type { Histogram } from "../api/types";
import { changeSettings, useSettings } from "../app/settings";
import { labelValue } from "../common/BreakableText";
import { Choice } from "../common/controls";
import { selector } from "../common/format";
import { Metric } from "../common/Metric";
import { hasSelection, Rows } from "../common/Rows";
import { matcher } from "../common/matcher";
import { SortHeader } from "../common/SortHeader";
import { time } from "../common/time";
import classes from "./Panel.module.css";
import { HistogramView } from "./HistogramView";
import { LabelMenu, type Picked, type Rewrite } from "./LabelMenu";
import type { PanelSeries, Result } from "./result";
import { unitOf, withUnit } from "./units";

interface Props {
  result: Result;
  onRewrite: (rewrite: Rewrite) => void;
}

const numericValue = ({ value, values, histogram }: PanelSeries): number =>
  Number((value ?? values?.at(-1))?.[1] ?? histogram?.[1].count);

interface Order {
  /** `value`, `series`, `label NAME`, or an empty string for the order of the response. */
  by: string;
  descending: boolean;
}

function arrange(all: PanelSeries[], filter: string, { by, descending }: Order): PanelSeries[] {
  const matches = matcher(filter);
  const found = filter.trim() ? all.filter((one) => matches(selector(one.metric))) : all;
  if (!by) return found;
  const compare =
    by === "value"
      ? (a: PanelSeries, b: PanelSeries) =>
          (Number.isNaN(numericValue(a)) ? -Infinity : numericValue(a)) - (numericValue(b) || 0)
      : by === "series"
        ? (a: PanelSeries, b: PanelSeries) =>
            selector(a.metric).localeCompare(selector(b.metric), "en", { numeric: true })
        : (a: PanelSeries, b: PanelSeries) => {
            const label = by.slice(6);
            return (a.metric[label] ?? "").localeCompare(b.metric[label] ?? "", "en", { numeric: true });
          };
  const sorted = found.toSorted(compare);
  return descending ? sorted.reverse() : sorted;
}

/** Returns the names of all labels, `__name__` first. */
const columnsOf = (series: PanelSeries[]): string[] =>
  [...new Set(series.flatMap(({ metric }) => Object.keys(metric)))].sort(
    (a, b) => Number(b === "__name__") - Number(a === "__name__") || a.localeCompare(b),
  );

/** Value of `aria-rowindex` in the first row below the header. */
const FIRST_ROW = 2;

export function ResultTable({ result, onRewrite }: Props) {
  const units = useMemo(() => result.panel.exprs.map(unitOf), [result]);
  /** Returns a value with its unit, after the exact number. */
  const valueOf = (text: string, exprIndex: number) => {
    const unit = units[exprIndex] ?? "none";
    if (unit === "none" || !Number(text)) return text;
    return (
      <>
        <span class="dim">{text}</span> <span class={classes.readable}>{withUnit(Number(text), unit, 4)}</span>
      </>
    );
  };
  const [filter, setFilter] = useState("");
  const [order, setOrder] = useState<Order>({ by: "", descending: false });
  const [picked, setPicked] = useState<Picked>();
  const { columns } = useSettings();
  const { sample } = result;
  const series = useMemo(
    (): PanelSeries[] => (sample ? [{ metric: {}, value: sample, exprIndex: 0, shift: 0 }] : result.series),
    [result],
  );
  const rows = useMemo(() => arrange(series, filter, order), [series, filter, order]);
  const plain = series.every((one) => one.value);
  const labels = useMemo(
    () => (plain && columns && series.length > 1 ? columnsOf(series) : []),
    [series, plain, columns],
  );

  const header = (title: string, by: string) => (
    <SortHeader
      key={by}
      title={title}
      text={by !== "value"}
      order={order.by !== by ? undefined : order.descending ? "descending" : "ascending"}
      // Numbers start with the largest and text with A. The third click restores the order of the response.
      onSort={() => {
        const first = by === "value";
        if (order.by !== by) setOrder({ by, descending: first });
        else setOrder(order.descending === first ? { by, descending: !first } : { by: "", descending: false });
      }}
    />
  );
  /** Opens the menu of a label value. Listeners on each value would make new rows more expensive. */
  const pick = (event: MouseEvent | KeyboardEvent) => {
    const at = (event.target as Element).closest<HTMLElement>("[data-label]");
    const row = Number(at?.closest("tr")?.getAttribute("aria-rowindex")) - FIRST_ROW;
    const metric = rows[row]?.metric;
    // Selecting text with the mouse ends with a click, too.
    if (!at || !metric || (event.detail && hasSelection(at))) return;
    event.preventDefault();
    setPicked({ metric, label: at.dataset.label, at });
  };
  return (
    <div class="stack" style={{ gap: "6px" }}>
      {series.length > 1 && (
        <div class="row">
          {series.length > 8 && (
            <input
              type="search"
              value={filter}
              onInput={(event) => setFilter(event.currentTarget.value)}
              placeholder={`Filter ${series.length.toLocaleString("en")} series`}
              aria-label="Filter series"
              style={{ width: "260px" }}
            />
          )}
          {filter && (
            <span class="dim" role="status">
              {rows.length.toLocaleString("en")} match
            </span>
          )}
          {plain && (
            <Choice
              label="Table layout"
              value={columns ? "columns" : "series"}
              onChange={(layout) => changeSettings({ columns: layout === "columns" })}
              options={[
                { value: "series", label: "Series" },
                { value: "columns", label: "Labels as columns" },
              ]}
            />
          )}
        </div>
      )}
      <div class="scroll">
        <table
          data-result
          class={labels.length ? "" : classes.series}
          // Not all rows are in the document.
          aria-rowcount={rows.length + 1}
          onClick={pick}
          onKeyDown={(event) => (event.key === "Enter" || event.key === " ") && pick(event)}
        >
          <thead>
            <tr>
              {labels.length
                ? labels.map((label) => header(label === "__name__" ? "metric" : label, `label ${label}`))
                : header("Series", "series")}
              {header("Value", "value")}
            </tr>
          </thead>
          <Rows items={rows} height={32} columns={(labels.length || 1) + 1}>
            {(one, index) => (
              <tr aria-rowindex={index + FIRST_ROW}>
                {labels.length ? (
                  labels.map((label) => <LabelCell key={label} label={label} value={one.metric[label]} />)
                ) : (
                  <td>
                    <Metric labels={one.metric} pickable />
                    {one.histogram && <HistogramView histogram={one.histogram[1]} />}
                  </td>
                )}
                <td class="num mono">{one.value ? valueOf(one.value[1], one.exprIndex) : <Values series={one} />}</td>
              </tr>
            )}
          </Rows>
        </table>
      </div>
      {picked && <LabelMenu picked={picked} onRewrite={onRewrite} onClose={() => setPicked(undefined)} />}
    </div>
  );
}

interface LabelCellProps {
  label: string;
  value?: string;
}

const LabelCell = ({ label, value }: LabelCellProps) => (
  <td>
    {value !== undefined && (
      <span role="button" tabIndex={0} data-label={label}>
        {labelValue(value)}
      </span>
    )}
  </td>
);

const totals = ({ count, sum }: Histogram): string => `count ${count}, sum ${sum}`;

/** The value of a series, or all samples with their times for a range vector. */
function Values({ series: { value, values = [], histogram, histograms = [] } }: { series: PanelSeries }) {
  const { zone } = useSettings();
  const samples = [...values, ...histograms.map(([t, one]): [number, string] => [t, totals(one)])];
  return (
    <>
      {value?.[1]}
      {histogram && totals(histogram[1])}
      {samples.map(([t, text]) => (
        <div key={t}>
          {text}{" "}
          <span class="dim small" title={String(t)}>
            @ {time(t * 1_000, zone)}
          </span>
        </div>
      ))}
    </>
  );
}
