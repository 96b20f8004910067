import { useLayoutEffect, useRef } from "preact/hooks";
import type { Labels } from "../api/types";
import classes from "../common/controls.module.css";
import { useCopy } from "../common/copy";
import { selector, shortened } from "../common/format";
import { moveIntoWindow } from "../common/Popover";
import { labelMatcher } from "../common/promql";
import { withMatcher } from "./expression";
import { groupedBy } from "./rewrite";

/** A series or one of its labels that was clicked. */
export interface Picked {
  metric: Labels;
  label?: string;
  at: HTMLElement;
}

/** Changes the text of an expression. */
export type Rewrite = (expr: string) => string;

interface Props {
  picked: Picked;
  onRewrite: (rewrite: Rewrite) => void;
  onClose: () => void;
}

/** Shows labels with their whole values, and actions for them: filter, exclude, group and copy. */
export function LabelMenu({ picked: { metric, label: only, at }, onRewrite, onClose }: Props) {
  const menu = useRef<HTMLDivElement>(null);
  const { copy } = useCopy();
  useLayoutEffect(() => {
    const element = menu.current!;
    const { left, bottom } = at.getBoundingClientRect();
    element.style.left = `${left}px`;
    element.style.top = `${Math.min(bottom + 4, innerHeight - element.offsetHeight - 8)}px`;
    moveIntoWindow(element);
    element.querySelector("button")?.focus();
    const closeOutside = (event: Event) => !element.contains(event.target as Node) && onClose();
    document.addEventListener("pointerdown", closeOutside);
    return () => document.removeEventListener("pointerdown", closeOutside);
  }, [at]);
  const close = () => {
    onClose();
    at.focus();
  };
  const action = (text: string, name: string, run: () => void) => (
    <button
      type="button"
      class="small"
      aria-label={name}
      onClick={() => {
        run();
        close();
      }}
    >
      {text}
    </button>
  );
  const labels = Object.entries(metric).filter(([label]) => (only ? label === only : label !== "__name__"));
  return (
    <div
      ref={menu}
      class={`${classes.popover} stack`}
      role="group"
      aria-label="Labels"
      style={{ position: "fixed", minWidth: 0, gap: "10px" }}
      onKeyDown={(event) => event.key === "Escape" && close()}
    >
      {labels.map(([label, value]) => {
        const pair = labelMatcher(label, shortened(value));
        const match = (op: string) => () => onRewrite((expr) => withMatcher(expr, { label, op, value }));
        return (
          <div key={label}>
            <p class="mono break">{labelMatcher(label, value)}</p>
            <div class="row" style={{ gap: "4px" }}>
              {action("Only this value", `Only this value: ${pair}`, match("="))}
              {action("Without this value", `Without this value: ${pair}`, match("!="))}
              {action("Group by this label", `Group by this label: ${label}`, () =>
                onRewrite((expr) => groupedBy(expr, label)),
              )}
              {action("Copy", `Copy the value of ${label}`, () => copy(value))}
            </div>
          </div>
        );
      })}
      <p>{action("Copy the selector", "Copy the selector", () => copy(selector(metric)))}</p>
    </div>
  );
}
