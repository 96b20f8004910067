import { useMemo } from "preact/hooks";
import { splitMessages } from "../api/sources";
import { lazy } from "../app/lazy";
import { Note } from "../common/controls";
import { duration, selector } from "../common/format";
import { Messages } from "../common/Messages";
import { splitTime } from "./causes";
import { EmptyResult } from "./EmptyResult";
import { ExplainView } from "./ExplainView";
import { shortestRange } from "./expression";
import type { GraphProps } from "./Graph";
import { MAX_POINTS } from "./grid";
import { HeatMap } from "./HeatMap";
import { areClassicBuckets, classicHeatMaps, nativeHeatMap } from "./heat";
import classes from "./Panel.module.css";
import { ResultTable } from "./ResultTable";
import type { Result } from "./result";
import type { Panel } from "./url";

const Graph = lazy(() => import("./Graph"));
const CauseRanking = lazy(() => import("./CauseRanking"));

interface Props {
  result: Result;
  panel: Panel;
  change: (change: Partial<Panel>) => void;
}

/** Shows a result in the view that it was requested for. */
export function ResultView({ result, panel, change }: Props) {
  const { warnings, infos } = splitMessages(result);
  const { grid, series } = result;

  return (
    <div class="stack" style={{ gap: "8px" }}>
      <Messages tone="warn" texts={warnings} />
      <Messages tone="info" texts={infos} />
      {result.panel.tab === "explain" ? (
        <ExplainView result={result} onRun={(expr) => change({ exprs: [expr], tab: "table" })} />
      ) : !series.length && !result.sample ? (
        <EmptyResult result={result} change={change} />
      ) : grid && series.some((one) => one.values ?? one.histograms) ? (
        // The choice of series in the legend ends with the expression.
        <GraphView key={result.panel.exprs.join("\n")} result={result} grid={grid} panel={panel} change={change} />
      ) : (
        <ResultTable result={result} onRewrite={(rewrite) => change({ exprs: result.panel.exprs.map(rewrite) })} />
      )}
    </div>
  );
}

/** Maximum number of heat maps in a panel. */
const MAX_HEAT_MAPS = 6;

/** A line graph for numbers, and a heat map for each histogram. */
function GraphView({ result, grid, panel, change }: GraphProps) {
  const height = Math.round(Math.max(280, Math.min(0.54 * innerHeight, 0.85 * innerWidth)));
  const mark = useMemo(
    () => (panel.causes ? splitTime(result.series, grid, panel.mark) : panel.mark),
    [result, panel.causes, panel.mark],
  );
  const gaps = result.completeness?.gaps ?? [];
  const numbers = result.series.filter((one) => one.values);
  const areBuckets = panel.display === "heatmap" && areClassicBuckets(numbers);
  const histograms = result.series.filter((one) => one.histograms);
  const heatMaps = [
    ...(areBuckets ? classicHeatMaps(numbers, grid) : []),
    ...histograms.map((one) => nativeHeatMap(one, grid)),
  ];
  return (
    <>
      <StepWarning result={result} grid={grid} panel={panel} change={change} />
      {panel.display === "heatmap" && !heatMaps.length && (
        <Note>
          A heat map needs histograms: series with the label <code>le</code>, as returned by{" "}
          <code>sum by (le) (rate(x_bucket[5m]))</code>, or native histograms.
        </Note>
      )}
      <div class={panel.causes ? classes.withCauses : ""}>
        <div>
          {numbers.length > 0 && !areBuckets && (
            <Graph result={result} grid={grid} panel={{ ...panel, mark }} change={change} height={height} />
          )}
          {heatMaps.slice(0, MAX_HEAT_MAPS).map((heatMap) => (
            <HeatMap
              key={selector(heatMap.labels)}
              data={heatMap}
              grid={grid}
              gaps={gaps}
              height={heatMaps.length > 1 ? height >> 1 : height}
            />
          ))}
        </div>
        {panel.causes && mark !== undefined && <CauseRanking result={result} grid={grid} mark={mark} change={change} />}
      </div>
      {heatMaps.length > MAX_HEAT_MAPS && (
        <p class="dim">{heatMaps.length - MAX_HEAT_MAPS} more histograms are not shown.</p>
      )}
    </>
  );
}

/** Warns if the step is longer than a range in the expression, because samples between the points are then ignored. */
function StepWarning({ result, grid, panel, change }: GraphProps) {
  const ranges = result.panel.exprs.flatMap((expr) => shortestRange(expr) ?? []);
  const [shortest] = ranges.toSorted((a, b) => a.millis - b.millis);
  if (!shortest || shortest.millis >= grid.step) return null;
  return (
    <Note tone="warn">
      <span class="row" data-step-warning>
        [{shortest.text}] is shorter than the step of {duration(grid.step)}: peaks may be missing.
        {panel.range / shortest.millis < MAX_POINTS && (
          <button type="button" class="small" onClick={() => change({ step: shortest.millis })}>
            Use a step of {duration(shortest.millis)}
          </button>
        )}
      </span>
    </Note>
  );
}
