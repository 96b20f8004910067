import { expect, test } from "vitest";
import { selectorsOf } from "../query/expression";
import { anyOf, labelMatcher, labelName, metricSelector } from "./promql";

test("any name and value is read back from its selector", () => {
  for (const text of [
    "up",
    "service.name",
    "a:b",
    "1st",
    "inf",
    "NaN",
    "on",
    "offset",
    'a"b\\',
    "größe",
    "a\nb",
    "\ufffd",
  ]) {
    expect(selectorsOf(metricSelector(text, [labelMatcher(text, text)]))).toMatchObject([
      { metric: text, matchers: [{ label: text, op: "=", value: text }] },
    ]);
  }
});

test("a colon is plain in the name of a metric, but not in that of a label", () => {
  expect([metricSelector("a:b"), labelName("a:b")]).toEqual(["a:b", '"a:b"']);
});

test("values in a regular expression are escaped", () => {
  expect(anyOf("a", ["b.c", "d|e"])).toBe(String.raw`a=~"b\\.c|d\\|e"`);
});
