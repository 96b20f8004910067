import { useSettings } from "../app/settings";
import { IconButton } from "../common/controls";
import { duration } from "../common/format";
import { Popover } from "../common/Popover";
import { briefAll, time } from "../common/time";
import classes from "./Panel.module.css";
import { RangePicker, TimePicker } from "./TimePickers";
import type { Panel } from "./url";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

/** Time ranges of the zoom buttons, in ms. */
const RANGES = [
  ...[1, 5, 15, 30].map((n) => n * MINUTE),
  ...[1, 2, 6, 12].map((n) => n * HOUR),
  ...[1, 2, 7, 14, 30, 90, 182, 365, 730].map((n) => n * DAY),
];

/** Returns the next longer or shorter range. */
export const zoomed = (range: number, how: "in" | "out"): number =>
  (how === "out" ? RANGES.find((other) => other > range) : RANGES.findLast((other) => other < range)) ?? range;

interface Props {
  panel: Panel;
  change: (change: Partial<Panel>) => void;
}

/** The time range of a graph, or the evaluation time of a table. */
export function TimeControls({ panel, change }: Props) {
  const { zone } = useSettings();
  const { range, end } = panel;
  const isGraph = panel.tab === "graph";
  const move = (by: number) => {
    const next = (end ?? Date.now()) + by;
    change({ end: next < Date.now() ? next : undefined });
  };
  const rangeText = end === undefined ? `Last ${duration(range)}` : briefAll([end - range, end], zone).join(" to ");
  const text = isGraph ? rangeText : end === undefined ? "Now" : time(end, zone);
  return (
    <div class={classes.time}>
      <IconButton icon="left" label="Earlier" onClick={() => move(isGraph ? -range / 2 : -HOUR)} />
      <Popover content={<span class="shortened">{text}</span>} label={`Time: ${text}`}>
        {(close) => {
          const changeAndClose = (changed: Partial<Panel>) => {
            change(changed);
            close();
          };
          return isGraph ? (
            <RangePicker panel={panel} zone={zone} change={change} changeAndClose={changeAndClose} />
          ) : (
            <TimePicker panel={panel} zone={zone} changeAndClose={changeAndClose} />
          );
        }}
      </Popover>
      <IconButton icon="right" label="Later" onClick={() => move(isGraph ? range / 2 : HOUR)} />
      {isGraph && (
        <span class={`${classes.time} ${classes.optional}`}>
          <IconButton icon="zoomIn" label="Zoom in ( [ )" onClick={() => change({ range: zoomed(range, "in") })} />
          <IconButton icon="zoomOut" label="Zoom out ( ] )" onClick={() => change({ range: zoomed(range, "out") })} />
        </span>
      )}
    </div>
  );
}
