/** The dialog that lists the keyboard shortcuts. */

import { Dialog } from "../common/Dialog";
import { PAGES } from "./pages";
import { isQuery } from "./service";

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
