import { type Axis, marksOf } from "./axis";
import classes from "./AxisMarks.module.css";

/** The ages on a time axis. `end` names its right end. */
export const AxisMarks = ({ axis, end = "now" }: { axis: Axis; end?: string }) => (
  <div class={classes.marks} aria-hidden="true">
    {marksOf(axis).map(({ text, at }) => (
      <span key={text} style={{ left: `${at * 100}%` }}>
        {text}
      </span>
    ))}
    <span style={{ right: 0, transform: "none" }}>{end}</span>
  </div>
);
