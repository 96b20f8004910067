import { download, useCopy } from "../common/copy";
import { Icon, type IconName } from "../common/icons";
import { Popover } from "../common/Popover";
import { csv, json } from "./export";
import type { Result } from "./result";

interface Props {
  /** Returns the result with the samples of all series. Undefined if there is no current result to download. */
  load?: () => Promise<Result>;
  onError: (error: Error) => void;
  /** Returns the URL of the page at the time of the result. */
  link: () => string;
  curl: () => string;
  onFormat: () => void;
  onAdd: () => void;
  onDuplicate: () => void;
  onRemove?: () => void;
}

export function PanelMenu({ load, onError, link, curl, onFormat, onAdd, onDuplicate, onRemove }: Props) {
  const { copied, copy } = useCopy();
  const save = (extension: string, type: string, write: (result: Result) => string) =>
    load &&
    (() =>
      load().then((result) => {
        const time = new Date(result.time).toISOString().slice(0, 16).replace(":", "");
        download(`farview-${time}.${extension}`, type, write(result));
      }, onError));
  const actions: [IconName, string, (() => void) | undefined][] = [
    ["plus", "Add an expression to this graph", onAdd],
    ["wand", "Format the expression", onFormat],
    ["link", "Copy the link", () => copy(link())],
    ["copy", "Copy as curl", () => copy(curl())],
    ["save", "Download as CSV", save("csv", "text/csv", csv)],
    ["save", "Download as JSON", save("json", "application/json", json)],
    ["copy", "Duplicate this panel", onDuplicate],
    ["close", "Remove this panel", onRemove],
  ];
  return (
    <Popover menu align="end" class="icon" label="Actions" content={<Icon name={copied ? "check" : "more"} />}>
      {(close) =>
        actions.map(
          ([icon, label, run]) =>
            run && (
              <button
                key={label}
                type="button"
                class="quiet"
                onClick={() => {
                  run();
                  close();
                }}
              >
                <Icon name={icon} /> {label}
              </button>
            ),
        )
      }
    </Popover>
  );
}
