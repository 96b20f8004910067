import { expect, test } from "vitest";
import { selectorsOf, shortestRange, treeOf, withMatcher, withMetric, withRange } from "./expression";

test("the shortest range ignores ranges inside of subqueries", () => {
  expect(shortestRange("sum(rate(a[5m])) / sum(rate(b[1h] offset 1m))")).toEqual({ text: "5m", millis: 300_000 });
  expect(shortestRange("max_over_time(rate(a[1m])[3h:1m])")).toEqual({ text: "3h", millis: 10_800_000 });
  expect(shortestRange("rate(a[90])")?.millis).toBe(90_000);
  expect(shortestRange("a + 1")).toBeUndefined();
});

test("selectors can have quoted names", () => {
  expect(selectorsOf('rate(a{b="c", d!~"e|f"}[5m]) / {"g.h", "i.j"=`k`} + {__name__="l"}')).toMatchObject([
    {
      metric: "a",
      matchers: [
        { label: "b", op: "=", value: "c" },
        { label: "d", op: "!~", value: "e|f" },
      ],
    },
    { metric: "g.h", matchers: [{ label: "i.j", op: "=", value: "k" }] },
    { metric: "l", matchers: [] },
  ]);
});

test("matchers are added to every selector", () => {
  const add = (expr: string, op = "=") => withMatcher(expr, { label: "cluster", op, value: 'a"b' });
  expect(add('sum(rate(a{b="c"}[5m])) / a')).toBe('sum(rate(a{b="c", cluster="a\\"b"}[5m])) / a{cluster="a\\"b"}');
  expect(add('a{cluster="x", b="c"}')).toBe('a{b="c", cluster="a\\"b"}');
  expect(add('a{cluster=~"x.*"}', "!=")).toBe('a{cluster=~"x.*", cluster!="a\\"b"}');
  expect(withMatcher("{}", { label: "k8s.pod", op: "=", value: "x" })).toBe('{"k8s.pod"="x"}');
});

test("metric names and ranges are replaced, but not inside of strings", () => {
  expect(withMetric('up + up2 + count(up{job="up"})', "up", "down")).toBe('down + up2 + count(down{job="up"})');
  expect(withRange('rate(a{b="5m"}[5m]) + rate(a[15m])', "5m", "20m")).toBe('rate(a{b="5m"}[20m]) + rate(a[15m])');
});

test("the tree contains every part that is an expression", () => {
  expect(
    treeOf("sum by (a) (rate(x[5m])) > 1").map(({ text, depth, countQuery }) => [depth, text, Boolean(countQuery)]),
  ).toEqual([
    [0, "sum by (a) (rate(x[5m])) > 1", true],
    [1, "sum by (a) (rate(x[5m]))", true],
    [2, "rate(x[5m])", true],
    [3, "x[5m]", false],
    [4, "x", true],
  ]);
});

test("selectors with quoted names stay valid when they are changed", () => {
  const only = (expr: string, label: string, value: string, op = "=") => withMatcher(expr, { label, op, value });
  expect(only('{"a.b", "c.d"="x", e="y"}', "c.d", "z")).toBe('{"a.b", e="y", "c.d"="z"}');
  expect(only('{__name__="a", b="x"}', "b", "z")).toBe('a{b="z"}');
  expect(only("a", "__name__", "a")).toBe("a");
  expect(only("a", "__name__", "b", "!=")).toBe('{__name__="a", __name__!="b"}');
  expect(only(String.raw`a{b=~'\\d\'\xc3\xa4\u00e4'}`, "c", "d")).toBe(String.raw`a{b=~"\\d'ää", c="d"}`);
  expect(withMetric('a_b{c="d"} + {"a_b"}', "a_b", "a.b")).toBe('{"a.b", c="d"} + {"a.b"}');
});
