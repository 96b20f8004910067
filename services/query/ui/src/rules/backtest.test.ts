import { expect, test } from "vitest";
import type { Labels, Sample } from "../api/types";
import { activationsOf, addRuns, parseScopes, type Runs, ruleText, scoped, type Trial } from "./backtest";
import { backtestLink } from "./links";
import type { AlertingRule } from "./types";

const MINUTE = 60_000;
const trialOf = (hold: number, keep: number): Trial => ({
  query: "up\n== 0",
  hold: hold * MINUTE,
  keepFiringFor: keep * MINUTE,
  interval: MINUTE,
  range: 0,
});

/** Returns the minutes at which the alert fires. The results arrive in two parts. */
function firing(holds: boolean[], trial: Trial): number[] {
  const runs: Runs = new Map();
  const values = holds.flatMap((has, minute): Sample[] => (has ? [[minute * 60, "1"]] : []));
  for (const part of [values.slice(0, 3), values.slice(3)]) addRuns(runs, [{ metric: {}, values: part }], MINUTE);
  const fired = activationsOf(runs, trial).filter((one) => one.hasFired);
  return [...holds.keys()].filter((minute) =>
    fired.some((one) => one.firedAt <= minute * MINUTE && minute * MINUTE < one.to),
  );
}

/** The same with the steps of Prometheus' rule manager. */
function expected(holds: boolean[], hold: number, keep: number): number[] {
  let alert: { activeAt: number; isFiring?: boolean; keptSince?: number } | undefined;
  return [...holds.keys()].filter((t) => {
    if (holds[t]) alert = { activeAt: alert?.activeAt ?? t, isFiring: t - (alert?.activeAt ?? t) >= hold };
    else if (!alert?.isFiring || t - (alert.keptSince ??= t) >= keep) alert = undefined;
    return alert?.isFiring;
  });
}

test("alerts fire at the same evaluations as in Prometheus", () => {
  for (let bits = 0; bits < 2 ** 9; bits++) {
    const holds = Array.from({ length: 10 }, (_, i) => Boolean((bits >> i) & 1));
    for (const [hold, keep] of [
      [0, 0],
      [2, 0],
      [1.5, 1],
      [0, 1.5],
      [1, 3],
    ] as const) {
      expect(firing(holds, trialOf(hold, keep)), `${bits} ${hold} ${keep}`).toEqual(expected(holds, hold, keep));
    }
  }
});

test("the rule is written as YAML", () => {
  expect(ruleText("a: b", trialOf(5, 0))).toBe('- alert: "a: b"\n  expr: |\n    up\n    == 0\n  for: 5m');
});

test("a rule of several Prometheus servers is tried for each of them", () => {
  const query = "sum(errors) / sum(requests) > 0.05";
  const rule = (cluster: string) => {
    const labels: Labels = { cluster, severity: "page" };
    return { name: "A", query, labels } as AlertingRule;
  };
  const scopesOf = (link: string) => parseScopes(new URLSearchParams(link.split("?")[1]).getAll("scope"));
  const scopes = scopesOf(backtestLink([rule("a"), rule("a"), rule("b")], (label) => label === "cluster"));
  expect(scopes.map((scope) => scoped(query, scope))).toEqual([
    'sum(errors{cluster="a"}) / sum(requests{cluster="a"}) > 0.05',
    'sum(errors{cluster="b"}) / sum(requests{cluster="b"}) > 0.05',
  ]);
  expect(scopesOf(backtestLink([rule("a")], () => false))).toEqual([]);
  expect(parseScopes(["{", "null", '{"a":1}'])).toEqual([]);
});
