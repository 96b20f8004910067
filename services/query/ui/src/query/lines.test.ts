import { expect, test } from "vitest";
import type { Sample } from "../api/types";
import {
  valuesOnGrid,
  commonLabels,
  differences,
  formatLegend,
  linesOf,
  isolatedPoints,
  sortLines,
  stack,
} from "./lines";

const series = (name: string, values: Sample[], shift = 0) => ({
  metric: { name, job: "x" },
  values,
  exprIndex: 0,
  shift,
});

test("lines have the maximum and its time, and can be sorted by it", () => {
  const all = Array.from({ length: 1_000 }, (_, i) => series(`${i}`, [[10, "1"]]));
  const lines = linesOf(
    [
      ...all,
      series("peak", [
        [10, "1"],
        [20, "7"],
        [30, "NaN"],
        [40, "3"],
      ]),
      series("gone", [[10, "NaN"]]),
    ],
    { start: 10_000, end: 40_000, step: 10_000 },
  );
  expect(lines[0]?.last, "a series that has ended has no last value").toBeNaN();
  const [first] = sortLines(lines, "max");
  expect(first).toMatchObject({ labels: { name: "peak" }, max: 7, maxAt: 20_000, last: 3, min: 1 });
  expect(sortLines(lines, "max", true).at(-1)?.labels.name).toBe("gone");
  expect(sortLines(lines, "max").at(-1)?.labels.name).toBe("gone");
});

test("values are placed on the grid, including those of a comparison", () => {
  const grid = { start: 100_000, end: 130_000, step: 10_000 };
  const [now, before] = linesOf(
    [
      series("a", [
        [110, "1"],
        [130, "+Inf"],
      ]),
      series("a", [[10, "2"]], 100_000),
    ],
    grid,
  );
  expect(now && valuesOnGrid(now, grid)).toEqual([null, 1, null, null]);
  expect(before && valuesOnGrid(before, grid)).toEqual([null, 2, null, null]);
});

test("common labels are found, and legends are formatted", () => {
  expect(
    commonLabels([
      { a: "1", b: "2" },
      { a: "1", b: "3", c: "4" },
    ]),
  ).toEqual({ a: "1" });
  expect(commonLabels([{ a: "1" }])).toEqual({});
  expect(formatLegend("{{ a }} of {{b.c}}{{d}}", { a: "1", "b.c": "2" })).toBe("1 of 2");
});

test("stacking keeps gaps, and isolated points are found", () => {
  expect(
    stack([
      [1, null, 2],
      [1, 1, null],
      [1, 1, 1],
    ]),
  ).toEqual([
    [1, null, 2],
    [2, 1, null],
    [3, 2, 3],
  ]);
  expect(isolatedPoints([1, null, 2, 3, null, 4])).toEqual([0, 5]);
});

test("the statistics of a series without samples include the point at the current time", () => {
  const summary = { metric: {}, count: 2, sum: "5", min: "1", max: [10, "4"] as Sample, last: [20, "1"] as Sample };
  const lines = linesOf([{ ...series("a", [[25, "7"]]), summary }], {
    start: 10_000,
    end: 20_000,
    step: 10_000,
    now: 25_000,
  });
  expect(lines).toMatchObject([{ isLoaded: false, min: 1, mean: 4, max: 7, maxAt: 25_000, last: 7 }]);
});

test("a difference needs a value at both times", () => {
  const all = [
    series("a", [
      [110, "5"],
      [120, "6"],
    ]),
    series("new", [[110, "1"]]),
    series("a", [[10, "7"]], 100_000),
  ];
  expect(differences(all)).toEqual([series("a", [[110, "-2"]])]);
});
