import { expect, test } from "vitest";
import { conditionOf, groupedBy, narrowed } from "./rewrite";

test.each([
  ["rate(a[5m])", "sum by (pod) (rate(a[5m]))"],
  ["1 - a / b offset 1d", "1 - sum by (pod) (a) / sum by (pod) (b offset 1d)"],
  ["sum(a) / sum(b) without (x)", "sum by (pod) (a) / sum(b) by (pod)"],
  ["sum by (job, pod) (a) / scalar(sum(b))", "sum by (pod) (a) / scalar(sum(b))"],
  ["topk(3, max(sum by (job) (a)))", "topk(3, max by (pod) (sum by (job, pod) (a)))"],
  ["sum by (job) (a) / on (job) sum by (job) (b)", "sum by (pod) (a) / on (job, pod) sum by (pod) (b)"],
  ["a * on (x) group_left max by (x) (b)", "sum by (pod) (a * on (x) group_left max by (x) (b))"],
  ["histogram_quantile(0.9, sum by (le) (a))", "histogram_quantile(0.9, sum by (pod, le) (a))"],
  ["histogram_quantile(0.9, a) # b", "histogram_quantile(0.9, sum by (pod, le) (a)) # b"],
])("%s is grouped", (expr, grouped) => expect(groupedBy(expr, "pod")).toBe(grouped));

test.each([
  ["sum by (p) (a) / sum by (p) (b offset 1d)", 'sum by (p) (a{p="1"}) / sum by (p) (b{p="1"} offset 1d)'],
  ["a / on (x) group_left b", 'a{p="1"} / on (x) group_left b'],
  ["a * on (x) group_left (p) b", 'a * on (x) group_left (p) b{p="1"}'],
  ["a * on (x) group_right b", 'a * on (x) group_right b{p="1"}'],
  ["a / scalar(b) + sum(c)", 'a{p="1"} / scalar(b) + sum(c)'],
  ['label_replace(a, "p", "$1", "x", "(.*)")', 'label_replace(a, "p", "$1", "x", "(.*)")'],
])("%s is restricted only where the label comes from", (expr, wanted) =>
  expect(narrowed(expr, { label: "p", op: "=", value: "1" })).toBe(wanted),
);

test.each([
  ["(a / b) > 14.4 * (1 - 0.999)", ["a / b"], [0.0144]],
  ["-1 >= a and b > 5", ["a"], [-1]],
  ["a > 2 * a offset 1d", ["a", "2 * a offset 1d"], []],
  ["(max(a > 1) without (w) and b) or c > 2", ["max(a) without (w)", "c"], [1, 2]],
  ["count(a == 0) > 3", ["count(a == 0)"], [3]],
  ["absent(a == 1)", ["absent(a == 1)"], []],
])("the thresholds of %s are separated", (expr, exprs, thresholds) =>
  expect(conditionOf(expr)).toEqual({ exprs, thresholds }),
);
