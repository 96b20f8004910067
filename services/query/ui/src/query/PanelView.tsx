import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import { ApiError, callApi } from "../api/client";
import { useApi } from "../api/useApi";
import { useSettings } from "../app/settings";
import { Choice, IconButton } from "../common/controls";
import { Icon } from "../common/icons";
import { Problem } from "../common/Messages";
import { useWidth } from "../common/useWidth";
import { Editor, focusEditor } from "./Editor";
import { ExplainView } from "./ExplainView";
import { letterOf, selectorsOf } from "./expression";
import { GraphOptions } from "./GraphOptions";
import { remember } from "./history";
import { type Flags, QueryOptions } from "./QueryOptions";
import classes from "./Panel.module.css";
import { PanelMenu } from "./PanelMenu";
import { QueryHistory, StartPage } from "./QueryLists";
import { ResultView } from "./ResultView";
import { evaluate } from "./evaluate";
import { curl, requestsOf } from "./request";
import type { Result } from "./result";
import { scalesOf } from "./scales";
import { StatusBar } from "./StatusBar";
import { TimeControls } from "./TimeControls";
import type { Panel, Tab } from "./url";
import { isCurrent, isResultOf, useQuery } from "./useQuery";

interface Props {
  panel: Panel;
  isFirst: boolean;
  /** Incremented to run the same query again. */
  round: number;
  /** Changes the panel in the URL. */
  change: (change: Partial<Panel>) => void;
  refresh: () => void;
  /** Returns the URL of the page with a fixed time. */
  linkAt: (time: number) => string;
  onDuplicate: () => void;
  onRemove?: () => void;
}

const TABS = [
  { value: "table", label: "Table" },
  { value: "graph", label: "Graph" },
  { value: "explain", label: "Explain" },
];

const metricsOf = ([first = ""]: string[]): string =>
  selectorsOf(first)
    .map((one) => one.metric)
    .join();

/** Expressions with their options and their result. */
export function PanelView({ panel: linked, isFirst, round, change, refresh, linkAt, onDuplicate, onRemove }: Props) {
  const exprsKey = JSON.stringify(linked.exprs);
  // The expressions for which the graph needs the samples of all series.
  const [allSeriesOf, setAllSeriesOf] = useState("");
  const panel = { ...linked, allSeries: allSeriesOf === exprsKey };
  // Text in the editors that may not have been run yet.
  const [texts, setTexts] = useState(panel.exprs);
  useEffect(() => setTexts(panel.exprs), [exprsKey]);
  const latestTexts = useRef(texts);
  latestTexts.current = texts;

  const [container, width] = useWidth<HTMLDivElement>();
  const { zone } = useSettings();
  const { response: flags } = useApi<Flags>("status/flags");
  const tenantHeader = flags?.data["query.tenant-header"] || "THANOS-TENANT";
  // `width` is still 0 when the first request starts.
  const contextOf = () => ({
    width: width || container.current?.clientWidth || window.innerWidth,
    zone,
    tenantHeader,
  });
  const state = useQuery(panel, round, contextOf);
  const { phase, result } = state;

  const isEdited = texts.some((text, i) => text.trim() !== (panel.exprs[i] ?? "").trim());
  const isShown = isCurrent(state, panel) && !isEdited;
  // While the same query runs again, the last result stays.
  const isOutdated = !isShown && (phase !== "running" || isEdited || !isResultOf(result, panel));
  /** Changes an option and also runs the text in the editors, so that the result always belongs to both. */
  const apply = (changed: Partial<Panel>) => {
    if (changed.allSeries) return setAllSeriesOf(exprsKey);
    if (isEdited)
      texts
        .map((text) => text.trim())
        .filter(Boolean)
        .forEach(remember);
    change({ exprs: texts.map((text) => text.trim()), ...changed });
  };
  const run = (exprs: string[]) => {
    const trimmed = exprs.map((text) => text.trim());
    trimmed.filter(Boolean).forEach(remember);
    if (JSON.stringify(trimmed) === exprsKey) refresh();
    // Thresholds belong to the metrics of the first expression.
    else
      change({ exprs: trimmed, ...(metricsOf(trimmed) === metricsOf(panel.exprs) ? {} : { thresholds: undefined }) });
  };
  const editors = useRef<HTMLDivElement>(null);
  const [added, setAdded] = useState(0);
  useEffect(() => {
    if (added) focusEditor(editors.current);
  }, [added]);
  const add = () => {
    setTexts([...texts, ""]);
    change({ exprs: [...texts, ""], tab: "graph" });
    setAdded(added + 1);
  };
  const axes = texts.length > 1 ? scalesOf({ ...panel, exprs: texts }).map(({ isRight }) => (isRight ? "r" : "l")) : [];
  const remove = (i: number) =>
    apply({ exprs: texts.toSpliced(i, 1), axes: panel.axes && axes.toSpliced(i, 1).join("") });
  const [downloadError, setDownloadError] = useState<Error>();
  useEffect(() => setDownloadError(undefined), [result]);
  const withAllSeries = async (result: Result) =>
    result.series.some((one) => one.summary)
      ? evaluate({ ...result.panel, allSeries: true, step: result.grid?.step }, { ...contextOf(), now: result.time })
      : result;
  // Series that match ambiguously make a query fail. That is when the explanation is needed most.
  const failed = useMemo(() => {
    const isExplained = panel.tab === "explain" && state.error instanceof ApiError && state.error.kind === "execution";
    return isExplained ? { panel, ...requestsOf(panel, { ...contextOf(), now: state.since }) } : undefined;
  }, [state.error]);
  const format = async () => {
    const formatted = await Promise.all(
      texts.map((query) =>
        // Expressions with a syntax error stay as they are. The editor marks the error.
        callApi<string>("format_query", { query }).then(
          ({ data }) => data,
          () => query,
        ),
      ),
    );
    setTexts(formatted);
  };

  return (
    <section class="card stack" style={{ gap: "10px" }} aria-label={panel.exprs.join(", ") || "New panel"} data-panel>
      <div class={classes.controls}>
        <div ref={editors} class={classes.editors}>
          {texts.map((text, i) => (
            <div key={i} class={classes.line}>
              {texts.length > 1 && <span class={classes.letter}>{letterOf(i)}</span>}
              <Editor
                value={text}
                label={texts.length > 1 ? `PromQL expression ${letterOf(i)}` : "PromQL expression"}
                autoFocus={isFirst && i === 0}
                onChange={(text) => setTexts((all) => all.with(i, text))}
                onRun={(text) => run(latestTexts.current.with(i, text))}
              />
              {i > 0 && panel.tab === "graph" && (
                <button
                  type="button"
                  aria-pressed={axes[i] === "r"}
                  onClick={() => apply({ axes: axes.with(i, axes[i] === "r" ? "l" : "r").join("") })}
                >
                  Right axis
                </button>
              )}
              {i > 0 && <IconButton icon="close" label="Remove the expression" onClick={() => remove(i)} />}
            </div>
          ))}
        </div>
        <div class={classes.actions}>
          <button type="button" class="main" onClick={() => run(texts)} data-run>
            Run
          </button>
          <QueryHistory expr={texts[0]?.trim() ?? ""} onRun={(expr) => run(texts.with(0, expr))} />
          <PanelMenu
            load={isShown && result ? () => withAllSeries(result) : undefined}
            onError={setDownloadError}
            link={() => linkAt(result?.time ?? Date.now())}
            curl={() => curl({ ...panel, exprs: texts }, { ...contextOf(), now: Date.now() })}
            onFormat={() => void format()}
            onAdd={add}
            onDuplicate={onDuplicate}
            onRemove={onRemove}
          />
        </div>
        <Choice label="View" value={panel.tab} options={TABS} onChange={(tab) => apply({ tab: tab as Tab })} />
        <div class={classes.tools}>
          <TimeControls panel={panel} change={apply} />
          {panel.tab === "graph" && <GraphOptions panel={panel} change={apply} width={contextOf().width} />}
          <QueryOptions panel={panel} change={apply} />
          {panel.tab === "graph" && (
            <button
              type="button"
              class="end"
              aria-label="Find the cause"
              aria-pressed={Boolean(panel.causes)}
              onClick={() => apply({ causes: !panel.causes })}
            >
              <Icon name="search" />
              <span class={classes.optional}>Find the cause</span>
            </button>
          )}
        </div>
      </div>
      {downloadError && <Problem error={downloadError} title="The download failed" />}
      <StatusBar state={state} isCurrent={isShown} isOutdated={isOutdated} isEdited={isEdited} />
      <div ref={container} style={{ minWidth: 0 }}>
        {failed ? (
          <ExplainView result={failed} onRun={(expr) => apply({ exprs: [expr], tab: "table" })} />
        ) : result ? (
          <div class={isOutdated ? classes.outdated : ""} data-result-of={result.panel.exprs.join("\n")}>
            <ResultView result={result} panel={panel} change={apply} />
          </div>
        ) : (
          phase === "idle" && <StartPage onRun={(expr) => run([expr])} />
        )}
      </div>
    </section>
  );
}
