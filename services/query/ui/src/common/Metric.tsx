import type { ComponentChildren } from "preact";
import type { Labels } from "../api/types";
import { breakable, labelValue } from "./BreakableText";
import classes from "./Metric.module.css";
import { labelName, literal, metricSelector } from "./promql";

interface Props {
  labels: Labels;
  /** Labels that are not shown. */
  without?: string[];
  /** Whether values are buttons. They have the attribute `data-label`, and the parent handles their events. */
  pickable?: boolean;
}

/** Text that may be written from right to left. With `dir`, it does not change the order of the text around it. */
const OTHER_SCRIPTS = /[^\0-\u058f]/;

/** Name and labels of a series, as a selector. */
export function Metric({ labels, without = [], pickable }: Props) {
  const parts: ComponentChildren[] = [];
  const add = (label: string, text: string) =>
    parts.push(
      <span
        class={label === "__name__" ? classes.name : classes.value}
        dir={OTHER_SCRIPTS.test(text) ? "ltr" : undefined}
        role={pickable ? "button" : undefined}
        tabIndex={pickable ? 0 : undefined}
        data-label={pickable ? label : undefined}
      >
        {label === "__name__" ? breakable(text) : labelValue(text)}
      </span>,
    );
  const name = without.includes("__name__") ? undefined : labels.__name__;
  const isQuoted = name && metricSelector(name) !== name;
  if (isQuoted) parts.push("{");
  if (name) add("__name__", isQuoted ? literal(name) : name);
  let separator = isQuoted ? ", " : "{";
  for (const [label, value] of Object.entries(labels)) {
    if (label === "__name__" || without.includes(label)) continue;
    parts.push(`${separator}${labelName(label)}=`);
    add(label, literal(value));
    separator = ", ";
  }
  if (separator === ", ") parts.push("}");
  return <span class={parts.length ? classes.metric : `${classes.metric} dim`}>{parts.length ? parts : "{}"}</span>;
}
