import { useState } from "preact/hooks";
import { Field } from "../common/controls";
import { duration } from "../common/format";
import { dayStart, monthStart, parseDuration, parseTime, time } from "../common/time";
import classes from "./Panel.module.css";
import type { Panel } from "./url";

const HOUR = 3_600_000;
const DAY = 24 * HOUR;
const LAST = ["5m", "15m", "30m", "1h", "3h", "6h", "12h", "1d", "2d", "7d", "30d", "90d"];

type CalendarRange = [name: string, from: number, to: number | undefined];

/** Returns ranges of whole days and months in a time zone. A range that lasts until now has no end. */
function calendarRanges(now: number, zone: string): CalendarRange[] {
  const day = (days: number) => dayStart(now, zone, days);
  const month = (months: number) => monthStart(now, zone, months);
  return [
    ["Today", day(0), undefined],
    ["Yesterday", day(-1), day(0)],
    ["This month", month(0), undefined],
    ["Last month", month(-1), month(0)],
  ];
}

/** A time that was entered as `now` keeps the panel at the current time. */
const unlessNow = (time: number): number | undefined => (Math.abs(time - Date.now()) < 1_000 ? undefined : time);

interface PickerProps {
  panel: Panel;
  zone: string;
  changeAndClose: (change: Partial<Panel>) => void;
}

/** Picks the time range of a graph. */
export function RangePicker({
  panel: { range, end },
  zone,
  change,
  changeAndClose,
}: PickerProps & { change: (change: Partial<Panel>) => void }) {
  const [now] = useState(Date.now);
  const to = end ?? now;
  const setFrom = (from: number) => {
    if (from >= Date.now()) return false;
    // A start after the end moves the whole range.
    change(from < to ? { range: to - from, end } : { end: from + range });
    return true;
  };
  const setTo = (entered: number) => {
    const next = Math.min(entered, Date.now());
    const from = to - range;
    change({ range: next > from ? next - from : range, end: unlessNow(next) });
    return true;
  };
  const setRange = (text: string) => {
    const range = parseDuration(text.replace(/^last\s+/i, ""));
    if (range) change({ range });
    return Boolean(range);
  };
  return (
    <>
      <div class={classes.quick}>
        {LAST.map((text) => (
          <button
            key={text}
            type="button"
            class="small"
            aria-pressed={end === undefined && range === parseDuration(text)}
            onClick={() => changeAndClose({ range: parseDuration(text), end: undefined })}
          >
            {text}
          </button>
        ))}
        {calendarRanges(now, zone).map(([name, from, to]) => (
          <button
            key={name}
            type="button"
            class="small"
            onClick={() => changeAndClose({ range: (to ?? now) - from, end: to })}
          >
            {name}
          </button>
        ))}
      </div>
      <TimeField label="From" time={to - range} zone={zone} onCommit={setFrom} />
      <TimeField label="To" time={end} zone={zone} onCommit={setTo} />
      <div class={classes.when}>
        <span>Range</span>
        <Field label="Range" value={duration(range)} width="170px" onCommit={setRange} />
      </div>
      <p class="dim small">Examples: now-1d, 30 min ago, yesterday 14:00.</p>
    </>
  );
}

/** Picks the evaluation time of a table. */
export function TimePicker({ panel: { end }, zone, changeAndClose }: PickerProps) {
  const [now] = useState(Date.now);
  const options: [string, number | undefined][] = [
    ["Now", undefined],
    ["1 hour ago", now - HOUR],
    ["1 day ago", now - DAY],
    ["1 week ago", now - 7 * DAY],
  ];
  const setTime = (next: number) => {
    changeAndClose({ end: unlessNow(next) });
    return true;
  };
  return (
    <>
      <div class={classes.quick}>
        {options.map(([name, end]) => (
          <button key={name} type="button" class="small" onClick={() => changeAndClose({ end })}>
            {name}
          </button>
        ))}
      </div>
      <TimeField label="Time" time={end} zone={zone} onCommit={setTime} />
    </>
  );
}

interface TimeFieldProps {
  label: string;
  /** In ms. Undefined for the current time. */
  time: number | undefined;
  zone: string;
  onCommit: (millis: number) => boolean;
}

/** A time that can be typed or selected from a calendar. */
function TimeField({ label, time: at, zone, onCommit }: TimeFieldProps) {
  const parse = (text: string) => {
    const millis = parseTime(text, zone);
    return millis !== undefined && onCommit(millis);
  };
  return (
    <div class={classes.when}>
      <span>{label}</span>
      <Field label={label} value={at === undefined ? "now" : time(at, zone)} width="170px" onCommit={parse} />
      <input
        type="datetime-local"
        aria-label={`${label}: calendar`}
        title="Calendar"
        value={time(at ?? Date.now(), zone)
          .slice(0, 16)
          .replace(" ", "T")}
        onChange={(event) => parse(event.currentTarget.value)}
      />
    </div>
  );
}
