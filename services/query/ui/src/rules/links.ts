/** Links from rules and alerts to graphs. */
import { encode } from "../api/client";
import type { IsExternal } from "../api/sources";
import type { Labels } from "../api/types";
import { duration } from "../common/format";
import { withMatcher } from "../query/expression";
import { conditionOf, narrowed } from "../query/rewrite";
import { type Panel, queryLink } from "../query/url";
import type { AlertingRule, Rule } from "./types";

const HOUR = 3_600_000;

/** Returns the expression of a rule for the results with some labels. */
export function queryOf(rule: Rule, labels: Labels, isExternal?: IsExternal): string {
  return Object.entries(labels).reduce((expr, [label, value]) => {
    const matcher = { label, op: "=", value };
    if (label === "alertname") return expr;
    if (!(label in rule.labels)) return narrowed(expr, matcher);
    // The rule reads only the series of its own server. They do not have labels such as `severity`, which the rule adds.
    return isExternal?.(label, value) ? withMatcher(expr, matcher) : expr;
  }, rule.query);
}

/** Links to the graph of a rule, with its thresholds, for the results with some labels. */
export function ruleLink(rule: Rule, labels: Labels, isExternal?: IsExternal, more: Partial<Panel> = {}): string {
  const query = queryOf(rule, labels, isExternal);
  return queryLink(query, "graph", { ...(rule.type === "alerting" && conditionOf(query)), ...more });
}

/** Links to the graph of the time in which an alert began, with the causes. That of an active alert reaches the present. */
export function causeLink(
  rule: AlertingRule,
  labels: Labels,
  began: number,
  isExternal?: IsExternal,
  isActive = false,
  now = Date.now(),
): string {
  const after = Math.max(HOUR / 4, 1_500 * rule.duration);
  const end = !isActive && began + after < now ? began + after : undefined;
  const range = Math.max(4 * after, isActive ? Math.ceil((1.5 * (now - began)) / HOUR) * HOUR : 0);
  return ruleLink(rule, labels, isExternal, { end, range, mark: began, causes: true });
}

/** Links to the page that shows when a rule would have fired. `copies` are the same rule in all Prometheus servers that have it. */
export function backtestLink(copies: [AlertingRule, ...AlertingRule[]], isExternal?: IsExternal): string {
  const [{ name, query, duration: hold, keepFiringFor }] = copies;
  const own = ({ labels }: Rule) => Object.entries(labels).filter(([label, value]) => isExternal?.(label, value));
  const scopes = [...new Set(copies.map((rule) => JSON.stringify(Object.fromEntries(own(rule)))))];
  const scope = scopes.some((one) => one !== "{}") ? scopes : undefined;
  const seconds = (count: number) => (count ? duration(count * 1_000) : undefined);
  return `backtest?${encode({ name, expr: query, scope, for: seconds(hold), keep_firing_for: seconds(keepFiringFor) })}`;
}

/** Returns the rule from which an alert with these labels comes. Each cluster has its own. */
export function ruleOf(rules: AlertingRule[], labels: Labels): AlertingRule {
  const agreement = (rule: AlertingRule) =>
    Object.entries(rule.labels).filter(([label, value]) => labels[label] === value).length;
  return rules.reduce((best, rule) => (agreement(rule) > agreement(best) ? rule : best));
}
