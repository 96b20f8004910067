/** Converts a panel to API requests. */

import { type ApiResponse, base, callApi, encode, type Params } from "../api/client";
import type { QueryData } from "../api/types";
import { type Grid, gridOf } from "./grid";
import type { Panel } from "./url";

/** What requests depend on besides the panel. */
export interface QueryContext {
  /** Current time, in ms. */
  now: number;
  /** Width of the graph, in px. */
  width: number;
  /** Time zone. */
  zone: string;
  /** Name of the HTTP header for the tenant. */
  tenantHeader: string;
}

export interface Request {
  path: string;
  params: Params;
  headers?: Record<string, string>;
  /** Index of the expression in the panel. */
  exprIndex: number;
  /** Shift into the past, for comparisons, in ms. */
  shift: number;
  /** Whether the request is for the additional point at the current time. */
  isNow?: boolean;
}

export interface Requests {
  requests: Request[];
  /** Evaluation time of a table or end of a graph, in ms. */
  time: number;
  /** Undefined for tables. */
  grid?: Grid;
  /** Sends another request with the tenant, the endpoints and the other options of the panel. */
  ask: <T = QueryData>(path: string, params: Params, signal: AbortSignal) => Promise<ApiResponse<T>>;
}

/** A graph gets the samples of this many series for each expression, and statistics of the others. */
const LARGEST = 200;

const needsAllSeries = ({ allSeries, compare, display }: Panel): boolean =>
  Boolean(allSeries || compare || display === "heatmap");

/** Returns everything that the result depends on. Panels with the same key have the same result. */
export function keyOf(panel: Panel): string {
  const { exprs, tab, range, end, step, compare, dedup, partial, resolution, stores, tenant } = panel;
  const trimmed = exprs.map((expr) => expr.trim());
  const graph = tab === "graph" ? [range, step, compare, Boolean(panel.exact), needsAllSeries(panel)] : [];
  return JSON.stringify([
    trimmed,
    tab,
    end,
    dedup,
    partial,
    resolution,
    stores,
    tenant,
    panel.lookback,
    panel.replicaLabels,
    graph,
  ]);
}

export function requestsOf(panel: Panel, context: QueryContext): Requests {
  const grid = panel.tab === "graph" ? gridOf(panel, context) : undefined;
  const time = grid?.now ?? grid?.end ?? panel.end ?? context.now;
  const options: Params = {
    dedup: panel.dedup,
    partial_response: panel.partial,
    max_source_resolution: panel.resolution === "auto" && !grid ? undefined : panel.resolution,
    "storeMatch[]": panel.stores.map((address) => `{__address__=${JSON.stringify(address)}}`),
    lookback_delta: panel.lookback && panel.lookback / 1_000,
    "replicaLabels[]": panel.replicaLabels,
  };
  const largest = needsAllSeries(panel) ? undefined : LARGEST;
  const common: Params = { ...options, completeness: true, stats: true, analyze: panel.tab === "explain" || undefined };
  const headers = panel.tenant ? { [context.tenantHeader]: panel.tenant } : undefined;
  const shifts = grid && panel.compare ? [0, panel.compare] : [0];
  const requests = panel.exprs.flatMap((query, exprIndex): Request[] => {
    if (!query.trim()) return [];
    const instant = { path: "query", params: { query, time: time / 1_000, ...common }, headers, exprIndex, shift: 0 };
    if (!grid) return [instant];
    const ranges = shifts.map((shift): Request => {
      const seconds = (millis: number) => (millis - shift) / 1_000;
      const times = { start: seconds(grid.start), end: seconds(grid.end), step: grid.step / 1_000 };
      return { path: "query_range", params: { query, ...times, ...common, largest }, headers, exprIndex, shift };
    });
    return grid.now === undefined ? ranges : [...ranges, { ...instant, isNow: true }];
  });
  return {
    requests,
    time,
    grid,
    ask: (path, params, signal) => callApi(path, { ...options, ...params }, { headers, signal }),
  };
}

const shellQuote = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

/** Returns the requests of a panel as shell commands. */
export function curl(panel: Panel, context: QueryContext): string {
  const commands = requestsOf({ ...panel, allSeries: true }, context).requests.map(({ path, params, headers = {} }) => {
    const url = shellQuote(`${window.location.origin}${base}api/v1/${path}`);
    const data = [...encode(params)].map(([name, value]) => `--data-urlencode ${shellQuote(`${name}=${value}`)}`);
    const lines = Object.entries(headers).map(([name, value]) => `--header ${shellQuote(`${name}: ${value}`)}`);
    return [`curl -s ${url}`, ...lines, ...data].join(" \\\n  ");
  });
  return commands.join("\n");
}
