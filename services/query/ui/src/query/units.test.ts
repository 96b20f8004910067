import { expect, test } from "vitest";
import { axisTexts, unitOf, withUnit } from "./units";

test.each(
  Object.entries({
    seconds: [
      "histogram_quantile(0.9, sum by (le) (rate(a_seconds_bucket[5m])))",
      "rate(a_seconds_sum[5m]) / rate(a_seconds_count[5m])",
      "time() - process_start_time_seconds",
    ],
    bytes: ["topk(3, a_bytes - b_bytes) > 5", "increase(a_bytes_total[1h]) or vector(0)"],
    "bytes/s": ["sum(rate(a_bytes_total[5m] offset 1d))"],
    ratio: [
      "slo:sli_error:ratio_rate1h",
      "1 - a_bytes / b_bytes",
      "sum(rate(a_total[5m])) / sum(rate(b_total[5m]))",
      'sum(a{b="c"}) / sum(a)',
    ],
    percent: ["a_bytes / b_bytes * 100", "100 - 100 * a_bytes / b_bytes"],
    none: [
      "",
      "a /",
      "rate(cpu_seconds_total[5m])",
      "a_seconds_count",
      "count(a_bytes)",
      "a_bytes / 1024",
      "a_bytes > bool 1",
      "a / b",
      "sum(a) / count(a)",
      "10 * a / a",
      "process_start_time_seconds",
      "1000 * a_seconds_sum / a_seconds_count",
    ],
  }),
)("expressions with the unit %s", (unit, exprs) => {
  for (const expr of exprs) expect(unitOf(expr), expr).toBe(unit);
});

test("values have a readable size", () => {
  expect([0, 0.25, -5_400, NaN].map((one) => withUnit(one, "seconds"))).toEqual(["0 s", "250 ms", "-1.5 h", "NaN"]);
  expect([0.001234, 0.9999].map((one) => withUnit(one, "ratio"))).toEqual(["0.123 %", "99.99 %"]);
  expect(axisTexts([1.001e9, 1.002e9], "bytes")).toEqual(["1.001 GB", "1.002 GB"]);
});
