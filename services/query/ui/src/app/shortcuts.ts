/** Keyboard shortcuts. They are ignored while a text field has the focus. */

import { useEffect, useRef } from "preact/hooks";

export type Keys = Record<string, () => void>;

const isTextField = (target: EventTarget | null): boolean =>
  target instanceof HTMLElement &&
  (target.isContentEditable || ["INPUT", "TEXTAREA", "SELECT"].includes(target.tagName));

/** Maximum time between the two keys of a shortcut such as `g e`, in ms. */
const MAX_PAUSE = 1_000;

/** Registers functions for single keys and for sequences of two keys, such as `g e`. */
export function useShortcuts(keys: Keys): void {
  const latest = useRef(keys);
  latest.current = keys;
  useEffect(() => {
    let [lastKey, lastTime] = ["", 0];
    const onKeyDown = (event: KeyboardEvent) => {
      if (isTextField(event.target) || event.ctrlKey || event.metaKey || event.altKey || event.defaultPrevented) return;
      const sequence = event.timeStamp - lastTime < MAX_PAUSE ? latest.current[`${lastKey} ${event.key}`] : undefined;
      const action = sequence ?? latest.current[event.key];
      [lastKey, lastTime] = [event.key, event.timeStamp];
      if (!action) return;
      event.preventDefault();
      action();
    };
    window.addEventListener("keydown", onKeyDown);
    return () => window.removeEventListener("keydown", onKeyDown);
  }, []);
}
