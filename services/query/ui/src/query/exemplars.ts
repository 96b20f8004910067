import type { Exemplars, Labels } from "../api/types";
import type { Grid } from "./grid";
import type { Result } from "./result";

/** Maximum number of markers. Of more exemplars, every second, third and so on is shown. */
const MAX_MARKERS = 150;

export interface Exemplar {
  seriesLabels: Labels;
  labels: Labels;
  value: number;
  /** Unix time in ms. */
  at: number;
}

/** Replaces the placeholders of a template such as `https://traces.example/{trace_id}` by labels of an exemplar. */
export function traceUrl(template: string, labels: Labels): string | undefined {
  let isComplete = template !== "";
  const url = template.replace(/\{([^{}"\s]+)\}/g, (_, label: string) => {
    // Client libraries write the name of this label differently.
    const value = labels[label] ?? (label === "trace_id" ? (labels.traceID ?? labels.traceId) : undefined);
    isComplete &&= value !== undefined;
    return encodeURIComponent(value ?? "");
  });
  return isComplete ? url : undefined;
}

export async function loadExemplars(result: Result, grid: Grid, signal: AbortSignal): Promise<Exemplar[]> {
  const [start, end] = [grid.start / 1_000, (grid.now ?? grid.end) / 1_000];
  const responses = await Promise.all(
    result.panel.exprs
      .filter(Boolean)
      .map((query) => result.ask<Exemplars[]>("query_exemplars", { query, start, end }, signal)),
  );
  const all = responses.flatMap(({ data }) =>
    data.flatMap(({ seriesLabels, exemplars }) =>
      exemplars.map(({ labels, value, timestamp }) => ({
        seriesLabels,
        labels,
        value: Number(value),
        at: timestamp * 1_000,
      })),
    ),
  );
  const every = Math.ceil(all.length / MAX_MARKERS);
  return all.filter((_, i) => i % every === 0);
}
