import { expect, test } from "vitest";
import type { Series } from "../api/types";
import { reasonsOf, seriesOfAlert } from "./reasons";

const outline = (query: string) =>
  reasonsOf(query).map(({ query, depth, isCondition }) => `${" ".repeat(depth)}${query}${isCondition ? "?" : ""}`);

test("conditions are split into the values that they compare", () => {
  expect(outline("sum(rate(a[5m])) / sum(b) > 14.4 * 0.001 and c")).toEqual([
    "sum(rate(a[5m])) / sum(b) > 14.4 * 0.001 and c?",
    " sum(rate(a[5m])) / sum(b) > 14.4 * 0.001?",
    "  sum(rate(a[5m])) / sum(b)",
    "   sum(rate(a[5m]))",
    "   sum(b)",
    " c",
  ]);
  expect(outline("max(a > b)")).toEqual(["max(a > b)", " a > b?", "  a", "  b"]);
  expect(outline("max_over_time((a > 1)[5m:])")).toEqual(["max_over_time((a > 1)[5m:])"]);
  expect(reasonsOf(Array(50).fill("a > 1").join(" or ")).length).toBeLessThanOrEqual(24);
});

test("only series of the alert are shown", () => {
  const series: Series[] = [{ metric: { job: "a", pod: "1" } }, { metric: { job: "b" } }, { metric: {} }];
  expect(seriesOfAlert(series, { job: "a", team: "x" })).toEqual([series[0], series[2]]);
});
