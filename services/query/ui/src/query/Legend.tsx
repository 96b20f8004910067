import { useMemo, useState } from "preact/hooks";
import { useSettings } from "../app/settings";
import { IconButton } from "../common/controls";
import { selector } from "../common/format";
import { groupBy } from "../common/groupBy";
import { Metric } from "../common/Metric";
import { Rows } from "../common/Rows";
import { SortHeader } from "../common/SortHeader";
import { briefAll, time } from "../common/time";
import classes from "./Graph.module.css";
import { LabelMenu, type Picked, type Rewrite } from "./LabelMenu";
import { type Line, type LineStats, sortLines } from "./lines";
import { formatValue, type LegendFormat, SeriesLabel } from "./SeriesLabel";

interface Props {
  lines: Line[];
  format: LegendFormat;
  /** The label by which lines are grouped, or an empty string. */
  group: string;
  /** Keys of the selected lines. Undefined if all are shown. */
  selected: Set<string> | undefined;
  drawn: Line[];
  colourOf: (line: Line) => string;
  onSelect: (selected: Set<string> | undefined) => void;
  onRewrite: (rewrite: Rewrite) => void;
  /** Called with the line under the pointer. */
  onHover: (line: Line | undefined) => void;
}

const COLUMNS: [keyof LineStats, string][] = [
  ["last", "Last"],
  ["min", "Min"],
  ["mean", "Mean"],
  ["max", "Max"],
  ["maxAt", "Max at"],
];

const hasPeak = ({ min, max }: Line): boolean => max - min > 1e-9 * Math.abs(max);

/** A line, or the header of a group. */
type Row = Line | { group: string; lines: Line[] };

function rowsOf(lines: Line[], group: string): Row[] {
  if (!group) return lines;
  const groups = groupBy(lines, (line) => line.labels[group] ?? "");
  return [...groups].flatMap(([name, lines]) => [{ group: name, lines }, ...lines]);
}

/** A table of all series with statistics. Clicking a series selects it. */
export function Legend({ lines, format, group, selected, drawn, colourOf, onSelect, onHover, onRewrite }: Props) {
  const [picked, setPicked] = useState<Picked>();
  const [by, setBy] = useState<keyof LineStats>("max");
  const [ascending, setAscending] = useState(false);
  const { zone } = useSettings();
  const rows = useMemo(() => rowsOf(sortLines(lines, by, ascending), group), [lines, by, ascending, group]);
  // If all peaks are on one day, the header has the date.
  const day = useMemo(() => {
    const peaks = sortLines(lines.filter(hasPeak), "maxAt");
    const [first, last] = [peaks[0], peaks.at(-1)].map((line) => line && time(line.maxAt, zone).slice(0, 10));
    return first === last ? first : undefined;
  }, [lines, zone]);
  const isOtherDay = day && day !== time(Date.now(), zone).slice(0, 10);
  const isDrawn = useMemo(() => new Set(drawn), [drawn]);

  /** Shows only these lines, or all again. With Ctrl or Shift, adds or removes them. */
  const select = (event: MouseEvent, these: Line[]) => {
    const keys = these.map((line) => line.key);
    const isOnlySelection = selected?.size === keys.length && keys.every((key) => selected.has(key));
    if (!event.ctrlKey && !event.metaKey && !event.shiftKey)
      return onSelect(isOnlySelection ? undefined : new Set(keys));
    const next = new Set(selected ?? lines.map((line) => line.key));
    const remove = keys.every((key) => next.has(key));
    for (const key of keys) {
      if (remove) next.delete(key);
      else next.add(key);
    }
    onSelect(next.size && next.size < lines.length ? next : undefined);
  };
  const sort = (column: keyof LineStats) => {
    setAscending(column === by && !ascending);
    setBy(column);
  };
  return (
    <div class={classes.legend} tabIndex={0} role="group" aria-label="Legend">
      <table data-legend>
        <thead>
          <tr>
            <th>
              {Object.keys(format.common).length > 0 && !format.template ? (
                <>
                  Common labels: <Metric labels={format.common} />
                </>
              ) : (
                "Series"
              )}
            </th>
            {COLUMNS.map(([column, title]) => (
              <SortHeader
                key={column}
                title={column === "maxAt" && isOtherDay ? `Max on ${day}` : title}
                order={by !== column ? undefined : ascending ? "ascending" : "descending"}
                onSort={() => sort(column)}
              />
            ))}
          </tr>
        </thead>
        <Rows items={rows} height={25} columns={6}>
          {(row) =>
            "group" in row ? (
              <tr key={`group ${row.group}`}>
                <td colSpan={6}>
                  <button type="button" class="plain" onClick={(event) => select(event, row.lines)}>
                    <b>
                      {group}={JSON.stringify(row.group)}
                    </b>{" "}
                    <span class="dim">{row.lines.length} series</span>
                  </button>
                </td>
              </tr>
            ) : (
              <tr
                key={row.key}
                class={isDrawn.has(row) ? "" : classes.off}
                onMouseEnter={() => onHover(row)}
                onMouseLeave={() => onHover(undefined)}
              >
                <td class={classes.name}>
                  <button
                    type="button"
                    class={`plain ${classes.entry}`}
                    title="Click to show only this series. Ctrl+click to add or remove it."
                    onClick={(event) => select(event, [row])}
                  >
                    <span
                      class={classes.mark}
                      style={{ background: colourOf(row) }}
                      data-dashed={row.shift > 0 || undefined}
                    />
                    <SeriesLabel line={row} format={format} />
                    {!isDrawn.has(row) && <span class="hidden">, hidden</span>}
                  </button>
                  {Object.keys(row.labels).length > 0 && (
                    <IconButton
                      quiet
                      small
                      icon="more"
                      label={`Filter or group by the labels of ${selector(row.labels)}`}
                      onClick={(event) => setPicked({ metric: row.labels, at: event.currentTarget as HTMLElement })}
                    />
                  )}
                </td>
                {COLUMNS.map(([column]) => (
                  <td key={column} class="num">
                    {column === "maxAt"
                      ? hasPeak(row) && briefAll([row.maxAt], zone, day ? row.maxAt : undefined)
                      : formatValue(row[column], row, format)}
                  </td>
                ))}
              </tr>
            )
          }
        </Rows>
      </table>
      {picked && <LabelMenu picked={picked} onRewrite={onRewrite} onClose={() => setPicked(undefined)} />}
    </div>
  );
}
