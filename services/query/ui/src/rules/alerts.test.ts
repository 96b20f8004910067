import { expect, test } from "vitest";
import { readPanels } from "../query/url";
import { alertGroups, alertTone, countsOf, filtered, severityRank } from "./alerts";
import { episodesOf } from "./history";
import { causeLink } from "./links";
import type { AlertingRule, RuleGroup, State } from "./types";

const alert = (state: State, labels: Record<string, string>, hour: number) => ({
  labels,
  annotations: {},
  state,
  activeAt: `2026-01-01T0${hour}:00:00Z`,
  value: "1",
});

function rule(name: string, severity: string, cluster: string, alerts: ReturnType<typeof alert>[]): AlertingRule {
  const state = alerts.some((one) => one.state === "firing") ? "firing" : (alerts[0]?.state ?? "inactive");
  const common = { query: "x", health: "ok", lastError: "", evaluationTime: 0, lastEvaluation: "", annotations: {} };
  const times = { duration: 0, keepFiringFor: 0 };
  return { ...common, ...times, type: "alerting", name, labels: { severity, cluster }, state, alerts };
}

const groups = [
  {
    rules: [
      rule("Slow", "warning", "east", [alert("firing", { pod: "a" }, 1)]),
      // The same alert from another replica.
      rule("Slow", "warning", "east", [alert("firing", { pod: "a" }, 2)]),
      rule("Down", "critical", "east", [alert("pending", { pod: "b" }, 2), alert("firing", { pod: "c" }, 4)]),
      rule("Down", "critical", "west", [alert("firing", { pod: "d" }, 3)]),
      rule("Quiet", "critical", "west", []),
    ],
  },
] as RuleGroup[];

test("alerts are grouped over clusters and sorted by severity", () => {
  const all = alertGroups(groups);
  expect(all.map(({ name, clusters, alerts }) => [name, clusters.join("+"), alerts.length])).toEqual([
    ["Down", "east+west", 3],
    ["Slow", "east", 1],
    ["Quiet", "west", 0],
  ]);
  expect(all[0]?.alerts.map((one) => one.labels.pod)).toEqual(["d", "c", "b"]);
  expect(["page", "odd", "INFO"].map(severityRank)).toEqual([0, 3, 3]);
});

test("counts include all alerts, and filters select by state and text", () => {
  const all = alertGroups(groups);
  expect(countsOf(all)).toEqual({ firing: 3, pending: 1, inactive: 1 });
  const names = (search: string, states: string[]) => filtered(all, search, states).map((one) => one.name);
  expect(names("", ["pending"])).toEqual(["Down"]);
  expect(names("", ["inactive", "firing"])).toEqual(["Down", "Slow", "Quiet"]);
  expect(names('pod="a"', [])).toEqual(["Slow"]);
  expect(filtered(all, 'pod="d"', [])[0]?.alerts).toHaveLength(1);
});

test("only alerts that need action are coloured", () => {
  expect(["critical", "", "warning", "Info"].map((severity) => alertTone("firing", severity))).toEqual([
    "bad",
    "bad",
    "warn",
    "",
  ]);
});

test("the graph of an alert has its cluster, its threshold and the time before it", () => {
  const slow = { ...rule("Slow", "page", "east", []), query: "sum by (job) (a) / scalar(b) > 0.5" };
  const began = Date.UTC(2026, 0, 1, 3, 12);
  const link = causeLink(
    slow,
    { ...slow.labels, alertname: "Slow", job: "x" },
    began,
    (label) => label === "cluster",
    false,
    Infinity,
  );
  const [active] = readPanels(causeLink(slow, {}, began, undefined, true, began + 7_200_000).slice("query".length));
  expect([active?.end, active?.range]).toEqual([undefined, 10_800_000]);
  expect(readPanels(link.slice("query".length))).toMatchObject([
    {
      exprs: ['sum by (job) (a{cluster="east", job="x"}) / scalar(b{cluster="east"})'],
      thresholds: [0.5],
      mark: began,
      end: began + 900_000,
      range: 3_600_000,
    },
  ]);
});

test("an episode begins when the alert is pending, and ends at a pause", () => {
  expect(
    episodesOf([
      {
        metric: { alertstate: "firing" },
        values: [
          [300, "240"],
          [600, "330"],
        ],
      },
      {
        metric: { alertstate: "pending" },
        values: [
          [300, "120"],
          [1_200, "990"],
        ],
      },
    ]),
  ).toMatchObject([
    { from: 120_000, to: 600_000, hasFired: true },
    { from: 990_000, to: 1_200_000, hasFired: false },
  ]);
});
