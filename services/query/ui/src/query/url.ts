/** Reads and writes panels as URL parameters, such as `g0.expr=up&g0.tab=graph`. The names are those of Prometheus and Thanos. */

import { duration } from "../common/format";
import { parseDuration, parseTime, time } from "../common/time";

export const UNITS = ["none", "seconds", "bytes", "bytes/s", "ratio", "percent"] as const;
export type Unit = (typeof UNITS)[number];
export type Tab = "table" | "graph" | "explain";
export type Display = "lines" | "stacked" | "heatmap";

export interface Panel {
  /** Several expressions share one graph. */
  exprs: string[];
  tab: Tab;
  /** Time range of the graph, in ms. */
  range: number;
  /** End of the graph and evaluation time of the table, in ms. Undefined for the current time. */
  end?: number;
  /** Distance of the points, in ms. Undefined if it depends on the width of the graph. */
  step?: number;
  /** The graph also shows the data of this time before, in ms. */
  compare?: number;
  /** Whether the graph shows the difference to the earlier data instead of both. */
  difference?: boolean;
  /** Whether the points begin exactly at the start of the range, instead of at a multiple of the step. */
  exact?: boolean;
  /** Whether the samples of all series are requested, and not only those of the largest. It is not in the URL. */
  allSeries?: boolean;
  /** The axis of each expression as a letter, `l` or `r`. Undefined if the units decide. */
  axes?: string;
  /** Unit of the left axis. Undefined if the expression decides. */
  unit?: Unit;
  /** Values at which the graph has a horizontal line. */
  thresholds?: number[];
  /** Time at which the graph has a vertical line, such as the start of an alert, in ms. */
  mark?: number;
  /** Whether label values are ranked by their change at the mark. */
  causes?: boolean;
  /** Lookback delta in ms, and replica labels with commas. Undefined for those of the server. */
  lookback?: number;
  replicaLabels?: string;
  display: Display;
  /** Limits of the y axis. */
  yMin?: number;
  yMax?: number;
  /** Legend format, such as `{{instance}}`. An empty string shows all labels. */
  legend: string;
  /** Label by which the legend is grouped. */
  group: string;
  exemplars: boolean;
  /** Whether replicas are merged. Undefined for the saved setting. */
  dedup?: boolean;
  /** Whether partial results are allowed. Undefined for the saved setting. */
  partial?: boolean;
  /** Maximum resolution of downsampled data: `auto` or a duration. */
  resolution: string;
  /** Addresses of the endpoints to query. Empty for all. */
  stores: string[];
  tenant: string;
}

export const EMPTY: Panel = {
  exprs: [""],
  tab: "table",
  range: 3_600_000,
  display: "lines",
  legend: "",
  group: "",
  exemplars: false,
  resolution: "auto",
  stores: [],
  tenant: "",
};

const TABS: Record<string, Tab> = { "0": "graph", graph: "graph", "1": "table", table: "table", explain: "explain" };
const DISPLAYS: Display[] = ["lines", "stacked", "heatmap"];

const parseFlag = (text: string): boolean => text === "1" || text === "true";

const parseLimit = (text: string): number | undefined =>
  text === "zero" ? 0 : text !== "" && Number.isFinite(Number(text)) ? Number(text) : undefined;

/** Thanos writes a JSON array of objects that describe the endpoints. */
function parseStores(text: string): string[] {
  try {
    const list: unknown = JSON.parse(text);
    const names = (Array.isArray(list) ? list : []).map((one: unknown) =>
      one && typeof one === "object" && "name" in one ? one.name : one,
    );
    return names.filter((name): name is string => typeof name === "string");
  } catch {
    return [];
  }
}

/** Parses each parameter. Values that are not valid are ignored. */
const PARSERS: Record<string, (text: string, params: URLSearchParams, prefix: string) => Partial<Panel>> = {
  tab: (text) => (TABS[text] ? { tab: TABS[text] } : {}),
  range_input: (text) => {
    const range = parseDuration(text);
    return range ? { range } : {};
  },
  end_input: (text) => ({ end: parseTime(text, "UTC") }),
  moment_input: (text) => ({ end: parseTime(text, "UTC") }),
  step_input: (text) => (Number(text) > 0 ? { step: Number(text) * 1_000 } : {}),
  res_step: (text, params, prefix) => {
    const step = Number(text) > 0 ? Number(text) * 1_000 : parseDuration(text);
    return step && params.get(`${prefix}res_type`) !== "auto" ? { step } : {};
  },
  compare: (text) => ({ compare: parseDuration(text) }),
  difference: (text) => ({ difference: parseFlag(text) }),
  exact: (text) => ({ exact: parseFlag(text) }),
  axes: (text) => ({ axes: text }),
  unit: (text) => ({ unit: UNITS.find((unit) => unit === text) }),
  thresholds: (text) => ({ thresholds: text.split(",").flatMap((one) => parseLimit(one) ?? []) }),
  mark: (text) => ({ mark: parseTime(text, "UTC") }),
  causes: (text) => ({ causes: parseFlag(text) }),
  lookback_delta: (text) => ({ lookback: parseDuration(text) }),
  replica_labels: (text) => ({ replicaLabels: text }),
  stacked: (text) => ({ display: parseFlag(text) ? "stacked" : "lines" }),
  display_mode: (text) => ({ display: DISPLAYS.find((mode) => mode === text) ?? "lines" }),
  y_axis_min: (text) => ({ yMin: parseLimit(text) }),
  y_axis_max: (text) => ({ yMax: parseLimit(text) }),
  legend: (text) => ({ legend: text }),
  group: (text) => ({ group: text }),
  show_exemplars: (text) => ({ exemplars: parseFlag(text) }),
  deduplicate: (text) => ({ dedup: parseFlag(text) }),
  partial_response: (text) => ({ partial: parseFlag(text) }),
  max_source_resolution: (text) => ({ resolution: text }),
  store_matches: (text) => ({ stores: parseStores(text) }),
  tenant: (text) => ({ tenant: text }),
};

export function readPanels(search: string): Panel[] {
  const params = new URLSearchParams(search);
  const panels = new Map<number, Panel>();
  for (const [name, text] of params) {
    const [, number, key = ""] = /^g(\d+)\.(\w+)$/.exec(name) ?? [];
    if (number === undefined) continue;
    const panel = panels.get(Number(number)) ?? EMPTY;
    // More expressions for the same graph are `expr2`, `expr3`, …
    const expr = /^expr(\d*)$/.exec(key);
    const change = expr
      ? { exprs: expr[1] ? [...panel.exprs, text] : [text, ...panel.exprs.slice(1)] }
      : PARSERS[key]?.(text, params, `g${number}.`);
    panels.set(Number(number), { ...panel, ...change });
  }
  const all = [...panels].sort(([a], [b]) => a - b).map(([, panel]) => panel);
  return all.length ? all : [EMPTY];
}

export function writePanels(panels: Panel[]): string {
  const params = new URLSearchParams();
  panels.forEach((panel, i) => {
    const put = (name: string, text: string | undefined) => text !== undefined && params.set(`g${i}.${name}`, text);
    const flag = (value?: boolean) => (value === undefined ? undefined : value ? "1" : "0");
    const end =
      panel.end === undefined
        ? undefined
        : time(panel.end, "UTC") + (panel.exact ? ((panel.end % 1_000) / 1_000).toFixed(3).slice(1) : "");
    panel.exprs.forEach((expr, index) => put(index ? `expr${index + 1}` : "expr", expr));
    put("tab", panel.tab);
    put("range_input", duration(panel.range));
    put("end_input", end);
    put("moment_input", end);
    if (panel.step) {
      put("res_type", "custom");
      put("res_step", String(panel.step / 1_000));
    }
    put("compare", panel.compare ? duration(panel.compare) : undefined);
    for (const name of ["difference", "exact", "causes"] as const) put(name, panel[name] ? "1" : undefined);
    put("axes", panel.axes);
    put("unit", panel.unit);
    put("thresholds", panel.thresholds?.join() || undefined);
    put("mark", panel.mark === undefined ? undefined : time(panel.mark, "UTC"));
    put("lookback_delta", panel.lookback ? duration(panel.lookback) : undefined);
    put("replica_labels", panel.replicaLabels || undefined);
    put("display_mode", panel.display === EMPTY.display ? undefined : panel.display);
    put("y_axis_min", panel.yMin?.toString());
    put("y_axis_max", panel.yMax?.toString());
    put("legend", panel.legend || undefined);
    put("group", panel.group || undefined);
    put("show_exemplars", panel.exemplars ? "1" : undefined);
    put("deduplicate", flag(panel.dedup));
    put("partial_response", flag(panel.partial));
    put("max_source_resolution", panel.resolution === EMPTY.resolution ? undefined : panel.resolution);
    put("store_matches", panel.stores.length ? JSON.stringify(panel.stores.map((name) => ({ name }))) : undefined);
    put("tenant", panel.tenant || undefined);
  });
  return params.toString();
}

/** Gives all panels the time range of the first graph. A graph never ends in the future, where rates would fall to 0. */
export function withSharedTime(panels: Panel[], now: number): Panel[] {
  const { tab, range, end, exact } = panels.find((panel) => panel.tab === "graph") ?? panels[0] ?? EMPTY;
  const isFuture = tab === "graph" && !exact && end !== undefined && end > now;
  return panels.map((panel) => ({ ...panel, range, end: isFuture ? undefined : end }));
}

/** Returns a link to the query page with an expression. */
export const queryLink = (expr: string, tab: Tab = "table", more: Partial<Panel> = {}): string =>
  `query?${writePanels([{ ...EMPTY, exprs: [expr], tab, ...more }])}`;
