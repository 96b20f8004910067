import { expect, test } from "vitest";
import type { Sample } from "../api/types";
import { achievementOf, budgetUse, burnRate, errorQuery, errorsIn, hoursOf, runsOut, slosOf } from "./slo";

const HOUR = 3_600_000;
const labels = { sloth_id: "shop-availability", sloth_service: "shop", sloth_slo: "availability", cluster: "east" };
const samples = (...values: number[]): Sample[] => values.map((value, i) => [(i + 1) * 3_600, String(value)]);

test("the error budget is that of the whole period", () => {
  const errors = [
    { metric: { ...labels, __name__: "slo:sli_error:ratio_rate1h" }, values: samples(0.001, 0.009, 0.002) },
  ];
  const objectives = [{ metric: { ...labels, __name__: "slo:objective:ratio" }, value: [0, "0.99"] as Sample }];
  const [slo] = slosOf(errors, objectives);
  if (!slo) throw new Error("no objective found");
  expect(slo).toMatchObject({ service: "shop", name: "availability", scope: "east", objective: 0.99 });
  const all = budgetUse(slo, { from: 0, to: 12 * HOUR });
  expect(all.remaining).toBeCloseTo(1 - 0.012 / 12 / 0.01);
  expect(all.ratio).toBeCloseTo(0.004);
  expect(all.worst).toEqual({ at: 2 * HOUR, ratio: 0.009 });
  expect(budgetUse(slo, { from: 12 * HOUR, to: 13 * HOUR })).toEqual({});
  const periods = [0, 2, 12].map((hour) => ({ from: hour * HOUR, to: (hour + 2) * HOUR }));
  expect(errorsIn(slo, periods)).toEqual([expect.closeTo(0.005), expect.closeTo(0.002), undefined]);
  expect(burnRate({ ...slo, current: 0.002 })).toBeCloseTo(0.2);
  expect(burnRate(slo), "the ratio is no longer recorded").toBeUndefined();
});

test("rules of sloth and pyrra are recognised", () => {
  const names = [
    "up",
    "a:burnrate5m",
    "a:burnrate1h30m",
    "a:burnrate1h4m",
    "a:burnrate1h",
    "b:burnrate1d",
    "b:burnrate6h",
  ];
  expect(errorQuery([...names, "slo:sli_error:ratio_rate1h"]).match(/(?<=~")[^"]+/g)).toEqual([
    "a:burnrate1h|slo:sli_error:ratio_rate1h",
    "a:burnrate1h4m",
    "a:burnrate1h30m",
    "b:burnrate6h",
  ]);
  expect(errorQuery(["up"])).toBe("");
  const [slo] = slosOf([{ metric: { __name__: "http_requests:burnrate1h", slo: "api", job: "x" }, values: [] }], []);
  expect(slo).toMatchObject({ name: "api", service: "x", objective: undefined });
});

test("objectives need no label cluster", () => {
  const ratio = (more: object) => ({ metric: { __name__: "a:burnrate1h", slo: "api", ...more }, values: samples(0) });
  const target = (more: object, value: string) => ({ metric: { slo: "api", ...more }, value: [0, value] as Sample });
  expect(slosOf([ratio({ cluster: "east" })], [target({}, "0.9")])).toMatchObject([{ scope: "east", objective: 0.9 }]);
  const [eu, us] = [{ "cloud.region": "eu" }, { "cloud.region": "us" }];
  const targets = [target(eu, "0.9"), target(us, "0.99")];
  expect(slosOf([ratio(eu), ratio(us)], targets)).toMatchObject([
    { scope: '"cloud.region"="eu"', objective: 0.9, expr: 'a:burnrate1h{slo="api", "cloud.region"="eu"}' },
    { scope: '"cloud.region"="us"', objective: 0.99 },
  ]);
  expect(slosOf([ratio({})], targets), "the target is ambiguous").toMatchObject([{ scope: "", objective: undefined }]);
});

test("an objective whose window was changed stays one objective", () => {
  const [first, second] = samples(0.1, 0.2) as [Sample, Sample];
  const ratio = (window: string, sample: Sample) => ({
    metric: { __name__: `a:burnrate${window}`, slo: "api" },
    values: [sample],
  });
  const slos = slosOf([ratio("1h", second), ratio("1h4m", first)], []);
  expect(slos.map(({ errors }) => errors.map(([, ratio]) => ratio))).toEqual([[0.1, 0.2]]);
});

test("the hours do not depend on the minute of loading", () => {
  for (const now of [5, 5.2, 5.9])
    expect(hoursOf({ from: 0, to: 9 * HOUR }, now * HOUR)).toEqual({ from: 0, to: 5 * HOUR });
});

test("the objective is achieved if enough of all events were good", () => {
  const judge = (ratios: number[], events: number[], hours: number, now: number) => {
    const errors = [{ metric: { ...labels, __name__: "slo:sli_error:ratio_rate1h" }, values: samples(...ratios) }];
    const objectives = [{ metric: labels, value: [0, "0.99"] as Sample }];
    const [slo] = slosOf(errors, objectives, [{ metric: labels, values: samples(...events) }]);
    return achievementOf(slo!, { from: 0, to: hours * HOUR }, now * HOUR);
  };
  // The errors were in a quiet hour.
  const achieved: unknown = expect.closeTo(0.999, 9);
  expect(judge([0.1, 0], [1, 99], 2, 5)).toEqual({ verdict: "met", achieved, coverage: 1 });
  expect(judge([0.1, 0], [], 2, 5)).toMatchObject({ verdict: "missed", achieved: 0.95 });
  expect(judge([0.01, 0.01], [3, 7], 100, 4.5)).toMatchObject({ verdict: "met so far", coverage: 0.5 });
  expect(judge([0.1, 0], [], 100, 2)?.verdict).toBe("at risk");
  expect(judge([0.1, 0], [], 5, 2)?.verdict).toBe("missed");
  expect(judge([], [], 5, 2)).toBeUndefined();
});

test("a budget that burns fast is at risk, although most of it is left", () => {
  const period = { from: 0, to: 720 * HOUR };
  const sloAt = (current: number) => {
    const errors = [{ metric: { ...labels, __name__: "slo:sli_error:ratio_rate1h" }, values: samples(0, 0, 0) }];
    return { ...slosOf(errors, [{ metric: labels, value: [0, "0.99"] as Sample }])[0]!, current };
  };
  expect([0.54, 0.005].map((ratio) => achievementOf(sloAt(ratio), period, 3 * HOUR)?.verdict)).toEqual([
    "at risk",
    "met so far",
  ]);
  expect([3, 719, 721].map((hours) => runsOut(sloAt(0.54), period, hours * HOUR))).toEqual([true, false, false]);
});
