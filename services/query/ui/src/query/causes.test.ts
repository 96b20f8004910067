import { expect, test } from "vitest";
import type { Sample, Series } from "../api/types";
import type { Rule } from "../rules/types";
import { inputsOf, rank, splitTime } from "./causes";

const pods = (...values: number[]): Series[] =>
  values.map((value, i) => ({
    metric: { job: "x", zone: `z${i % 2}`, pod: `p${i}`, ip: `${i}` },
    value: [0, `${value}`],
  }));
const best = (before: Series[], after: Series[]) => rank(before, after).causes[0]?.labels;

test("the best cause has all of the change and few of the series", () => {
  expect(best(pods(90, 1, 1, 1), pods(91, 1, 1, 30))).toEqual({ pod: "p3", ip: "3" });
  expect(best(pods(1, 1, 1, 1), pods(1, 9, 1, 9))).toEqual({ zone: "z1" });
  expect(best(pods(1, 1, 1), pods(1, 1, 1, 5)), "a new series").toMatchObject({ pod: "p3" });
  expect(best(pods(1, 1, NaN, 1), pods(0, 1, 1, 1)), "a fall").toMatchObject({ pod: "p0" });
  expect(best(pods(1, 2), pods(1, 2))).toBeUndefined();
});

test("inputs are found below aggregations, quantiles and recording rules", () => {
  const rule = (name: string, query: string, labels = {}) => ({ type: "recording", name, query, labels }) as Rule;
  const rules = [
    rule("r", "sum by (job) (rate(e[5m])) / sum by (job) (t)", { slo: "a", cluster: "east" }),
    rule("r", "other", { slo: "b", cluster: "east" }),
    rule("loop", "loop"),
  ];
  const inputs = (expr: string) => inputsOf(expr, rules, (label) => label === "cluster");
  expect(inputs('r{slo="a", cluster="east", job="j"}').slice(0, 2)).toEqual([
    'rate(e{cluster="east", job="j"}[5m])',
    't{cluster="east", job="j"}',
  ]);
  expect(inputs("r + count(loop == 0)")).toEqual(["r", "loop"]);
  expect(inputs("histogram_quantile(0.9, sum by (le) (rate(a_bucket[5m])))")).toEqual(["rate(a_sum[5m])"]);
  expect(inputs("vector(1)")).toEqual([]);
});

test("without a mark in the graph, the time of the change is found", () => {
  const series = [
    { metric: {}, exprIndex: 0, shift: 0, values: [1, 2, 1, 2, 8, 9].map((value, t): Sample => [t, `${value}`]) },
  ];
  const grid = { start: 0, end: 5_000, step: 1_000 };
  expect([undefined, 2_000, 99_000].map((mark) => splitTime(series, grid, mark))).toEqual([4_000, 2_000, 4_000]);
});
