/** The last day of alerts, from the series `ALERTS` that Prometheus writes. */
import { callApi } from "../api/client";
import { lacksData } from "../api/sources";
import { type Labels, type QueryData, type Series, seriesOf } from "../api/types";
import { selector } from "../common/format";
import { groupBy } from "../common/groupBy";
import { labelName } from "../common/promql";

export const DAY = 86_400_000;
/** Resolution of the history, in ms. */
export const STEP = 300_000;
/** Maximum number of series in a history. */
const MAX_SERIES = 2_000;

/** A time in which an alert was pending or firing, in ms. */
export interface Episode {
  labels: Labels;
  from: number;
  to: number;
  hasFired: boolean;
}

export interface History {
  episodes: Episode[];
  /** Whether there may have been more. */
  isPartial: boolean;
}

/** Identifies an alert, whatever the order of its labels. */
export const keyOf = (labels: Labels): string => selector(Object.fromEntries(Object.entries(labels).sort()));

/** Joins consecutive steps. The value of each step is the first time in it at which the alert was active. */
export function episodesOf(series: Series[]): Episode[] {
  const steps = series.flatMap(({ metric: { alertstate, ...labels }, values = [] }) => {
    const key = keyOf(labels);
    return values.map(([t, first]) => ({
      key,
      labels,
      from: Number(first) * 1_000,
      to: t * 1_000,
      hasFired: alertstate === "firing",
    }));
  });
  return [...groupBy(steps, (step) => step.key).values()].flatMap((all) => {
    const episodes: Episode[] = [];
    for (const step of all.sort((a, b) => a.to - b.to || a.from - b.from)) {
      const last = episodes.at(-1);
      if (last && step.to <= last.to + STEP)
        Object.assign(last, { to: step.to, hasFired: last.hasFired || step.hasFired });
      else episodes.push(step);
    }
    return episodes;
  });
}

/** Loads the history of each alert with some labels. `by` combines the alerts that agree in a list of labels. */
export async function loadHistory(labels: Labels, by: string[] | undefined, signal: AbortSignal): Promise<History> {
  const each = `min_over_time(timestamp(${selector({ __name__: "ALERTS", ...labels })})[5m:30s])`;
  const query = by ? `min by (${["alertstate", ...by].map(labelName).join(", ")}) (${each})` : each;
  const end = Math.ceil(Date.now() / STEP) * STEP;
  const range = { start: (end - DAY) / 1_000, end: end / 1_000, step: STEP / 1_000 };
  const response = await callApi<QueryData>("query_range", { query, ...range, limit: MAX_SERIES }, { signal });
  const series = seriesOf(response.data);
  return { episodes: episodesOf(series), isPartial: lacksData(response) || series.length === MAX_SERIES };
}
