/** Keyboard shortcuts. They are ignored while a text field has the focus. */

import { useEffect, useRef } from "preact/hooks";
import { Dialog } from "../common/Dialog";
import { PAGES } from "./pages";
import { isQuery } from "./service";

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

const QUERY_HELP: [string[], string][] = [
  [["Enter"], "Run the query"],
  [["Shift", "Enter"], "New line"],
  [["Ctrl", "Space"], "Show suggestions"],
  [["Tab"], "Accept a suggestion"],
  [["Esc"], "Leave the editor"],
  [["r"], "Run all queries again"],
  [["["], "Zoom in"],
  [["]"], "Zoom out"],
  [["←", "→"], "In a graph: previous or next point"],
  [["↑", "↓"], "In a graph: previous or next series"],
];

export function ShortcutHelp({ onClose }: { onClose: () => void }) {
  const help: [string[], string][] = [
    [["/"], isQuery ? "Focus the editor or the search field" : "Focus the search field"],
    ...(isQuery ? QUERY_HELP : []),
    [["?"], "Keyboard shortcuts"],
  ];
  const pageKeys = PAGES.map((page): [string[], string] => [["g", page.key], `Go to ${page.title}`]);
  return (
    <Dialog title="Keyboard shortcuts" onClose={onClose}>
      <table>
        <tbody>
          {[...help, ...pageKeys].map(([keys, action]) => (
            <tr key={action}>
              <td style={{ width: "160px" }}>
                {keys.map((key) => (
                  <kbd key={key} class="badge mono" style={{ marginRight: "4px" }}>
                    {key}
                  </kbd>
                ))}
              </td>
              <td>{action}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </Dialog>
  );
}
