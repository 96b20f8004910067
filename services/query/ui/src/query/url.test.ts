import { expect, test } from "vitest";
import { EMPTY, type Panel, readPanels, writePanels } from "./url";

test("links from Prometheus open the same view", () => {
  const link =
    "?g0.expr=up&g0.show_tree=0&g0.tab=graph&g0.end_input=2026-01-02%2003%3A04%3A05&g0.range_input=1h30m" +
    "&g0.res_type=fixed&g0.res_step=15&g0.display_mode=heatmap&g0.y_axis_min=zero&g0.show_exemplars=1" +
    "&g1.expr=rate(x[5m])&g1.tab=1&g1.res_type=auto&g1.res_density=high";
  const end = Date.UTC(2026, 0, 2, 3, 4, 5);
  const first = { tab: "graph", end, range: 5_400_000, step: 15_000, display: "heatmap", yMin: 0, exemplars: true };
  expect(readPanels(link)).toEqual([
    { ...EMPTY, exprs: ["up"], ...first },
    { ...EMPTY, exprs: ["rate(x[5m])"] },
  ]);
});

test("links from Thanos open the same view", () => {
  const stores = encodeURIComponent('[{"name":"10.0.0.1:10901","labelSets":[]}]');
  const link =
    "?g0.expr=up&g0.tab=0&g0.stacked=1&g0.range_input=2w&g0.max_source_resolution=5m&g0.deduplicate=0" +
    `&g0.partial_response=1&g0.store_matches=${stores}&g0.engine=thanos&g0.analyze=0&g0.tenant=team-a`;
  expect(readPanels(link)).toEqual([
    {
      ...EMPTY,
      exprs: ["up"],
      tab: "graph",
      display: "stacked",
      range: 1_209_600_000,
      resolution: "5m",
      dedup: false,
      partial: true,
      stores: ["10.0.0.1:10901"],
      tenant: "team-a",
    },
  ]);
});

test("written panels can be read back", () => {
  const full: Panel = {
    exprs: ['sum by (a) (rate(x{b="&=%"}[5m]))\n+ 1', "up", "down"],
    tab: "explain",
    range: 900_000,
    end: Date.UTC(2026, 5, 1) + 7,
    exact: true,
    difference: true,
    axes: "lrl",
    unit: "bytes/s",
    thresholds: [0, -1.5],
    mark: Date.UTC(2026, 4, 31),
    causes: true,
    lookback: 60_000,
    replicaLabels: "a,b",
    step: 90_000,
    compare: 604_800_000,
    display: "stacked",
    yMin: -1,
    yMax: 2.5,
    legend: "{{pod}}",
    group: "cluster",
    exemplars: true,
    dedup: false,
    partial: false,
    resolution: "1h",
    stores: ["a:1", "b:2"],
    tenant: "t",
  };
  for (const panels of [[full], [EMPTY, full, { ...EMPTY, step: 500 }]]) {
    expect(readPanels(`?${writePanels(panels)}`)).toEqual(panels);
  }
});

test("invalid values are ignored", () => {
  expect(readPanels("?g0.tab=9&g0.range_input=x&g0.store_matches=%7B&g0.res_step=-1&x=1&g.expr=y")).toEqual([EMPTY]);
});
