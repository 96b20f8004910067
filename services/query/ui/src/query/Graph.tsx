import { createPortal } from "preact";
import { useEffect, useMemo, useRef, useState } from "preact/hooks";
import "uplot/dist/uPlot.min.css";
import type uPlot from "uplot";
import type { Labels } from "../api/types";
import { useSettings, useTheme } from "../app/settings";
import { duration } from "../common/format";
import { Store } from "../common/store";
import { useWidth } from "../common/useWidth";
import { createChart, topOf } from "./chart";
import { colourLines } from "./colours";
import { ExemplarMarkers } from "./ExemplarMarkers";
import { GapMarkers, GapsLegend } from "./Gaps";
import classes from "./Graph.module.css";
import { Guides, Highlight, type Pointed } from "./GraphOverlay";
import { type Grid, pointsOf } from "./grid";
import { Legend } from "./Legend";
import { commonLabels, differences, largestLines, type Line, linesOf, valuesOnGrid } from "./lines";
import type { Result } from "./result";
import { scalesOf } from "./scales";
import type { LegendFormat } from "./SeriesLabel";
import type { Panel } from "./url";

/** Only the largest lines are drawn at first. More cannot be told apart. */
const MAX_LINES = 100;

export interface GraphProps {
  result: Result;
  grid: Grid;
  panel: Panel;
  change: (change: Partial<Panel>) => void;
}

export default function Graph({ result, grid, panel, change, height }: GraphProps & { height: number }) {
  const [drawAll, setDrawAll] = useState(false);
  // Keys of the lines that were selected in the legend. Undefined if all are shown.
  const [chosen, setSelected] = useState<Set<string>>();
  // Not a state, because a move of the pointer must not render the legend.
  const [pointed] = useState(() => new Store<Pointed>(undefined));
  const { zone } = useSettings();
  const theme = useTheme();
  const [frame, width] = useWidth<HTMLDivElement>();
  const [chart, setChart] = useState<uPlot>();
  const container = useRef<HTMLDivElement>(null);

  const points = useMemo(() => pointsOf(grid), [grid]);
  const subtracted = panel.difference ? result.panel.compare : undefined;
  const lines = useMemo(
    () =>
      subtracted ? linesOf(differences(result.series), { ...grid, now: undefined }) : linesOf(result.series, grid),
    [result, subtracted],
  );
  // The selected series may not exist in another time range.
  const selected = useMemo(() => (lines.some((line) => chosen?.has(line.key)) ? chosen : undefined), [lines, chosen]);
  const scales = useMemo(() => scalesOf({ ...panel, exprs: result.panel.exprs }), [result, panel.axes, panel.unit]);
  const thresholds = subtracted ? [] : (panel.thresholds ?? []);
  const format: LegendFormat = {
    common: useMemo(() => commonLabels(lines.map((line) => line.labels)), [lines]),
    template: panel.legend,
    exprs: result.panel.exprs,
    scales,
  };
  const limit = drawAll ? Infinity : MAX_LINES;
  const shown = useMemo(() => (selected ? lines.filter((line) => selected.has(line.key)) : lines), [lines, selected]);
  const wanted = useMemo(
    () => new Set(largestLines(selected || drawAll ? shown : shown.filter((line) => line.isLoaded), limit)),
    [shown, limit],
  );
  const drawn = useMemo(() => shown.filter((line) => line.isLoaded && wanted.has(line)), [wanted]);
  useEffect(() => {
    if (drawn.length < wanted.size) change({ allSeries: true });
  }, [drawn]);
  const colourOf = useMemo(() => colourLines([...largestLines(lines, limit), ...drawn]), [lines, limit, drawn]);

  const latestChange = useRef(change);
  latestChange.current = change;
  const zoom = (from: number, to: number) =>
    latestChange.current({ end: Math.round(to), range: Math.max(1_000, Math.round((to - from) / 1_000) * 1_000) });
  useEffect(() => {
    if (!container.current || !width) return;

    const created = createChart(container.current, {
      width,
      height,
      times: points.map((t) => t / 1_000),
      lines: drawn.map((line) => ({
        ...scales[line.exprIndex]!,
        colour: colourOf(line),
        isDashed: line.shift > 0,
        values: valuesOnGrid(line, grid),
      })),
      isStacked: panel.display === "stacked",
      thresholds,
      limits: [panel.yMin, panel.yMax],
      zone,
      textColour: theme === "dark" ? "#a9b0c0" : "#565e70",
      gridColour: theme === "dark" ? "#333948" : "#e3e6ed",
      onReady: setChart,
      onHover: (hover) => pointed.set(hover),
      onZoom: zoom,
    });
    return () => {
      setChart(undefined);
      pointed.set(undefined);
      created.destroy();
    };
  }, [
    drawn,
    colourOf,
    grid,
    panel.display,
    panel.yMin,
    panel.yMax,
    scales,
    thresholds.join(),
    width,
    height,
    theme,
    zone,
  ]);

  /** Moves the cursor to a value, given by the indexes of its point and of its line. */
  const moveCursor = (point: number, line: number) => {
    const height = chart?.data[line + 1]?.[point];
    if (!chart || height == null) return;
    chart.setCursor({ left: chart.valToPos(chart.data[0][point] ?? 0, "x"), top: topOf(chart, line, height) });
  };
  const markPointed = () => {
    const mark = points[chart?.cursor.idx ?? -1];
    if (panel.causes && mark) change({ mark });
  };
  const span = grid.end - grid.start;
  const onKeyDown = (event: KeyboardEvent) => {
    if (!chart || event.target !== event.currentTarget || event.ctrlKey || event.metaKey || event.altKey) return;
    const last = chart.data[0].length - 1;
    const { point = last + 1, line = 0 } = pointed.get() ?? {};
    const centre = points[point] ?? grid.end - span / 2;
    const step = event.shiftKey ? 10 : 1;
    const actions: Record<string, () => void> = {
      ArrowLeft: () => moveCursor(Math.max(0, point - step), line),
      ArrowRight: () => moveCursor(Math.min(last, point + step), line),
      ArrowUp: () => moveCursor(Math.min(last, point), Math.max(0, line - 1)),
      ArrowDown: () => moveCursor(Math.min(last, point), Math.min(drawn.length - 1, line + 1)),
      "+": () => zoom(centre - span / 4, centre + span / 4),
      "-": () => zoom(centre - span, Math.min(centre + span, Date.now())),
      Enter: markPointed,
      Escape: () => chart.setCursor({ left: -10, top: -10 }),
    };
    const action = actions[event.key];
    if (!action) return;
    event.preventDefault();
    action();
  };
  const focusLine = (line: Line | undefined) => pointed.set(line && { line: drawn.indexOf(line) });

  const colourOfSeries = (labels: Labels) => {
    const line = drawn.find((line) => Object.entries(line.labels).every(([label, value]) => labels[label] === value));
    return line && colourOf(line);
  };
  const gaps = result.completeness?.gaps ?? [];
  return (
    <div>
      {subtracted && (
        <p class="dim" data-difference>
          {lines.length ? "Difference to" : "No series also has data"} {duration(subtracted)} earlier
        </p>
      )}
      {wanted.size < shown.length && (
        <p class="row" data-drawn>
          Showing the largest {wanted.size} of {shown.length.toLocaleString("en")} series.
          <button type="button" class="small" onClick={() => setDrawAll(true)}>
            Show all
          </button>
        </p>
      )}
      <div
        ref={frame}
        class={classes.chart}
        role="application"
        tabIndex={0}
        aria-label={`Graph of ${lines.length} series. Arrow keys read values, plus and minus zoom.`}
        onKeyDown={onKeyDown}
        style={{ minHeight: `${height}px` }}
        onDblClick={() => zoom(grid.start - span / 2, Math.min(grid.end + span / 2, Date.now()))}
      >
        <div ref={container} onClick={(event) => event.target === chart?.over && markPointed()} />
        {chart &&
          createPortal(<GapMarkers gaps={gaps} grid={grid} from={grid.start} to={grid.now ?? grid.end} />, chart.under)}
        {chart && panel.exemplars && (
          <ExemplarMarkers result={result} grid={grid} chart={chart} colourOf={colourOfSeries} />
        )}
        {chart &&
          createPortal(
            <>
              <Highlight
                chart={chart}
                grid={grid}
                pointed={pointed}
                drawn={drawn}
                format={format}
                colourOf={colourOf}
              />
              <Guides chart={chart} thresholds={thresholds} unit={scales[0]?.unit ?? "none"} mark={panel.mark} />
            </>,
            chart.over,
          )}
      </div>
      <GapsLegend gaps={gaps} lacks={result.completeness?.lacks} />
      <Legend
        lines={lines}
        format={format}
        group={panel.group}
        selected={selected}
        drawn={drawn}
        colourOf={colourOf}
        onSelect={setSelected}
        onHover={focusLine}
        onRewrite={(rewrite) => change({ exprs: result.panel.exprs.map(rewrite) })}
      />
    </div>
  );
}
