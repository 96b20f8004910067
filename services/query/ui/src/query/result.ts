/** Combines the responses to all requests of a panel into one result. */

import type { ApiResponse } from "../api/client";
import type { Completeness, EndpointStats, Operator, QueryData, Sample, Series, Stats, Summary } from "../api/types";
import type { Grid } from "./grid";
import type { Request, Requests } from "./request";
import type { Panel } from "./url";

/** A series with the expression and the time shift of its request. */
export type PanelSeries = Series & Pick<Request, "exprIndex" | "shift"> & { summary?: Summary };

export interface Result {
  panel: Panel;
  ask: Requests["ask"];
  /** Evaluation time of a table or end of a graph, in ms. */
  time: number;
  /** Undefined for tables. */
  grid?: Grid;
  series: PanelSeries[];
  /** The result of an expression that returns a scalar or a string instead of series. */
  sample?: Sample;
  warnings: string[];
  infos: string[];
  complete: boolean;
  completeness?: Completeness;
  analysis?: Operator;
  stats?: Stats;
  millis: number;
  /** The response bodies as received. */
  texts: string[];
}

/** Adds up the statistics of each endpoint over several responses. */
function sumEndpoints(all: Completeness[]): EndpointStats[] {
  const endpoints = new Map<string, EndpointStats>();
  for (const one of all.flatMap((response) => response.endpoints)) {
    const sum = endpoints.get(one.endpointAddr);
    const add = (key: "bytesProcessed" | "series" | "chunks" | "samples") => (sum?.[key] ?? 0) + one[key];
    endpoints.set(one.endpointAddr, {
      ...one,
      // The requests run at the same time.
      duration: Math.max(sum?.duration ?? 0, one.duration),
      bytesProcessed: add("bytesProcessed"),
      series: add("series"),
      chunks: add("chunks"),
      samples: add("samples"),
      error: sum?.error ?? one.error,
    });
  }
  return [...endpoints.values()];
}

/** Keeps the last entry of each source. Every response of a panel may name it. */
const distinct = <T extends { endpoint: string; labels: object }>(all: T[]): T[] => [
  ...new Map(all.map((one) => [JSON.stringify([one.endpoint, one.labels]), one])).values(),
];

function combineCompleteness(all: Completeness[]): Completeness | undefined {
  const [first] = all;
  if (!first || all.length === 1) return first;
  // Each expression may need different endpoints.
  const expected = Math.max(...all.map((one) => one.expected));
  return {
    complete: all.every((one) => one.complete),
    expected,
    answered: expected - Math.max(...all.map((one) => one.expected - one.answered)),
    endpoints: sumEndpoints(all),
    missing: distinct(all.flatMap((one) => one.missing)),
    lacks: distinct(
      all.flatMap((one) => one.lacks ?? []).sort((a, b) => Number(b.replicaAnswers) - Number(a.replicaAnswers)),
    ),
    skipped: all.reduce((skipped, one) => ({ ...skipped, ...one.skipped }), {}),
    gaps: all.flatMap((one) => one.gaps),
  };
}

/** Moves the gaps of earlier data to the times at which the graph shows these data. */
const shifted = (all: Completeness, shift: number): Completeness => ({
  ...all,
  gaps: all.gaps.map((gap) => ({ ...gap, minTime: gap.minTime + shift, maxTime: gap.maxTime + shift })),
});

/** Appends the values at the current time to the series of a range query. */
function appendNow(series: PanelSeries[], now: PanelSeries[]): PanelSeries[] {
  const keyOf = ({ metric, exprIndex, shift }: PanelSeries) => `${exprIndex} ${shift} ${JSON.stringify(metric)}`;
  const byKey = new Map(now.map((one) => [keyOf(one), one]));
  const extended = series.map((one) => {
    const { value, histogram } = byKey.get(keyOf(one)) ?? {};
    byKey.delete(keyOf(one));
    return {
      ...one,
      values: value ? [...(one.values ?? []), value] : one.values,
      histograms: histogram ? [...(one.histograms ?? []), histogram] : one.histograms,
    };
  });
  const onlyNow = [...byKey.values()].map(({ value, histogram, ...one }) => ({
    ...one,
    values: value && [value],
    histograms: histogram && [histogram],
  }));
  return [...extended, ...onlyNow];
}

/** `responses` are in the order of the requests. */
export function resultOf(
  panel: Panel,
  { requests, time, grid, ask }: Requests,
  responses: ApiResponse<QueryData>[],
): Result {
  const seriesOf = (wanted: boolean) =>
    responses.flatMap(({ data }, i): PanelSeries[] => {
      const { exprIndex = 0, shift = 0, isNow = false } = requests[i] ?? {};
      if (isNow !== wanted) return [];
      if (data.resultType === "scalar" && grid) return [{ metric: {}, value: data.result, exprIndex, shift }];
      if (data.resultType !== "vector" && data.resultType !== "matrix") return [];
      const others = (data.others ?? []).map((summary) => ({ metric: summary.metric, values: [], summary }));
      return [...data.result, ...others].map((one) => ({ ...one, exprIndex, shift }));
    });
  const first = responses[0]?.data;
  return {
    panel,
    ask,
    time,
    grid,
    series: grid?.now === undefined ? seriesOf(false) : appendNow(seriesOf(false), seriesOf(true)),
    sample: first?.resultType === "scalar" || first?.resultType === "string" ? first.result : undefined,
    warnings: [...new Set(responses.flatMap((response) => response.warnings))],
    infos: [...new Set(responses.flatMap((response) => response.infos))],
    complete: responses.every((response) => response.complete),
    completeness: combineCompleteness(
      responses.flatMap(({ data }, i) =>
        data.completeness ? shifted(data.completeness, requests[i]?.shift ?? 0) : [],
      ),
    ),
    analysis: first?.analysis,
    stats: first?.stats,
    millis: Math.max(...responses.map((response) => response.millis)),
    texts: responses.map((response) => response.text),
  };
}
