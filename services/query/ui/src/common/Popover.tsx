import type { ComponentChildren } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import classes from "./controls.module.css";

interface Props {
  /** Content of the button. */
  content: ComponentChildren;
  /** Accessible name of the button and of the popover. */
  label: string;
  /** CSS classes of the button. */
  class?: string;
  /** The side on which the button and the popover are aligned. */
  align?: "start" | "end";
  /** Whether the popover is a list of actions. */
  menu?: boolean;
  children: (close: () => void) => ComponentChildren;
}

/** Minimum distance of a popover from the sides of the window, in px. */
const MARGIN = 8;

/** Moves a popover horizontally, so that all of it is in the window. */
export function moveIntoWindow(panel: HTMLElement): void {
  panel.style.translate = "";
  const { left, right } = panel.getBoundingClientRect();
  const width = document.documentElement.clientWidth;
  panel.style.translate = `${Math.max(MARGIN - left, Math.min(0, width - MARGIN - right))}px`;
}

/** A button that opens a panel over the page. Escape or a click outside closes it. */
export function Popover({ content, label, align = "start", menu, children, ...rest }: Props) {
  const [open, setOpen] = useState(false);
  const root = useRef<HTMLDivElement>(null);
  const close = () => {
    setOpen(false);
    root.current?.querySelector("button")?.focus();
  };
  useLayoutEffect(() => {
    const panel = root.current?.querySelector<HTMLElement>(`.${classes.popover}`);
    if (panel) moveIntoWindow(panel);
  });
  useEffect(() => {
    if (!open) return;
    const panel = root.current?.querySelector<HTMLElement>(`.${classes.popover}`);
    panel?.querySelector<HTMLElement>("[autofocus], button, input, select, a")?.focus();
    const closeOutside = (event: Event) => !root.current?.contains(event.target as Node) && setOpen(false);
    document.addEventListener("pointerdown", closeOutside);
    document.addEventListener("focusin", closeOutside);
    return () => {
      document.removeEventListener("pointerdown", closeOutside);
      document.removeEventListener("focusin", closeOutside);
    };
  }, [open]);
  const closeOnEscape = (event: KeyboardEvent) => {
    if (event.key !== "Escape" || !open) return;
    event.stopPropagation();
    close();
  };
  return (
    <div class={classes.anchor} ref={root} onKeyDown={closeOnEscape}>
      <button
        type="button"
        {...rest}
        aria-label={label}
        title={label}
        aria-expanded={open}
        onClick={() => setOpen(!open)}
      >
        {content}
      </button>
      {open && (
        <div
          class={`${classes.popover} ${menu ? classes.menu : ""}`}
          data-align={align}
          role="group"
          aria-label={label}
        >
          {children(close)}
        </div>
      )}
    </div>
  );
}
