import { useEffect, useMemo, useState } from "preact/hooks";
import { base } from "../api/client";
import { navigate, useSearch } from "../app/location";
import { changeSettings, useSettings } from "../app/settings";
import { useShortcuts } from "../app/shortcuts";
import { Select } from "../common/controls";
import { Icon } from "../common/icons";
import { focusEditor } from "./Editor";
import { PanelView } from "./PanelView";
import { zoomed } from "./TimeControls";
import { EMPTY, type Panel, readPanels, withSharedTime, writePanels } from "./url";

export default function QueryPage() {
  const search = useSearch();
  const { partial, dedup } = useSettings();
  const [round, setRound] = useState(0);
  const panels = useMemo<Panel[]>(
    () =>
      withSharedTime(readPanels(search), Date.now()).map((panel) => ({
        ...panel,
        partial: panel.partial ?? partial,
        dedup: panel.dedup ?? dedup,
      })),
    [search, partial, dedup],
  );
  const show = (next: Panel[]) => navigate(`query?${writePanels(withSharedTime(next, Date.now()))}`);
  // The panel whose editor gets the focus.
  const [added, setAdded] = useState<{ index: number }>();
  const insert = (index: number, panel: Panel) => {
    const { range, end } = panels[0] ?? EMPTY;
    show(panels.toSpliced(index, 0, { ...panel, range, end }));
    setAdded({ index });
  };
  useEffect(() => added && focusEditor(document.querySelectorAll("[data-panel]")[added.index]), [added]);
  const change = (index: number, changed: Partial<Panel>) => {
    if (changed.partial !== undefined) changeSettings({ partial: changed.partial });
    if (changed.dedup !== undefined) changeSettings({ dedup: changed.dedup });
    const next = { ...(panels[index] ?? EMPTY), ...changed };
    const time = "range" in changed || "end" in changed ? { range: next.range, end: next.end, exact: false } : {};
    show(panels.with(index, next).map((panel) => ({ ...panel, ...time })));
  };
  const refresh = () => setRound((round) => round + 1);
  const zoom = (how: "in" | "out") => change(0, { range: zoomed((panels[0] ?? EMPTY).range, how) });
  useShortcuts({ r: refresh, "[": () => zoom("in"), "]": () => zoom("out") });
  const linkAt = (time: number) => {
    const atTime = panels.map((panel) => ({ ...panel, end: panel.end ?? time }));
    return `${window.location.origin}${base}query?${writePanels(atTime)}`;
  };
  return (
    <div class="stack">
      <h1 class="hidden">Query</h1>
      {panels.map((panel, i) => (
        <PanelView
          key={i}
          panel={panel}
          isFirst={i === 0}
          round={round}
          change={(changed) => change(i, changed)}
          refresh={refresh}
          linkAt={linkAt}
          onDuplicate={() => insert(i + 1, panel)}
          onRemove={panels.length > 1 ? () => show(panels.toSpliced(i, 1)) : undefined}
        />
      ))}
      <div class="row">
        <button type="button" onClick={() => insert(panels.length, EMPTY)}>
          <Icon name="plus" /> Add a panel
        </button>
        <Refresh refresh={refresh} />
      </div>
    </div>
  );
}

/** Intervals in seconds. */
const INTERVALS = [
  { value: "0", label: "No automatic refresh" },
  { value: "5", label: "Refresh every 5 s" },
  { value: "30", label: "Refresh every 30 s" },
  { value: "300", label: "Refresh every 5 min" },
];

function Refresh({ refresh }: { refresh: () => void }) {
  const [seconds, setSeconds] = useState("0");
  useEffect(() => {
    if (seconds === "0") return;
    const timer = setInterval(() => !document.hidden && refresh(), Number(seconds) * 1_000);
    return () => clearInterval(timer);
  }, [seconds]);
  return <Select label="Refresh" options={INTERVALS} value={seconds} onChange={setSeconds} />;
}
