/** Groups alerts by name over all clusters and sorts them by severity. */

import { groupBy } from "../common/groupBy";
import type { Labels } from "../api/types";
import { selector } from "../common/format";
import { matcher } from "../common/matcher";
import { type Alert, type AlertingRule, type RuleGroup, type State } from "./types";

export const STATES: State[] = ["firing", "pending", "inactive"];

/** Common values of the label `severity`. Each line is a level, the most severe first. */
const SEVERITIES = [
  ["critical", "page", "emergency", "fatal", "disaster", "high", "p1", "sev1"],
  ["error", "major", "p2", "sev2"],
  ["warning", "warn", "ticket", "medium", "minor", "p3", "sev3"],
  ["info", "low", "none", "p4", "p5"],
];

/** Returns 0 for the most severe level. */
export function severityRank(severity: string): number {
  const rank = SEVERITIES.findIndex((names) => names.includes(severity.toLowerCase()));
  return rank < 0 ? SEVERITIES.length - 1 : rank;
}

/** Returns the colour of an alert. Only one that fires is coloured, and not if it merely informs. */
export function alertTone(state: State, severity: string): string {
  if (state !== "firing" || SEVERITIES.at(-1)?.includes(severity.toLowerCase())) return "";
  return severityRank(severity) === severityRank("warning") ? "warn" : "bad";
}

export interface ActiveAlert extends Alert {
  rule: AlertingRule;
}

export interface AlertGroup {
  name: string;
  severity: string;
  state: State;
  rules: AlertingRule[];
  /** Sorted by state, and within a state by age, the oldest first. */
  alerts: ActiveAlert[];
  clusters: string[];
  /** Start of the oldest alert in this state, in ms. */
  since?: number;
}

export const severityOf = (rule: AlertingRule): string => rule.labels.severity ?? rule.alerts[0]?.labels.severity ?? "";

function group(rules: AlertingRule[]): AlertGroup {
  const [first] = rules;
  const state = STATES.find((state) => rules.some((rule) => rule.state === state)) ?? "unknown";
  const alerts = rules
    .flatMap((rule) => rule.alerts.map((alert) => ({ ...alert, rule })))
    .sort((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || a.activeAt.localeCompare(b.activeAt));
  // Replicas report the same alert once each. The oldest one is kept.
  const unique = [...groupBy(alerts, (alert) => selector(alert.labels)).values()].flatMap((same) => same.slice(0, 1));
  const labels: Labels[] = alerts.length
    ? alerts.map((alert) => ({ ...alert.rule.labels, ...alert.labels }))
    : rules.map((rule) => rule.labels);
  return {
    name: first?.name ?? "",
    severity: first ? severityOf(first) : "",
    state,
    rules,
    alerts: unique,
    clusters: [...new Set(labels.flatMap((one) => one.cluster ?? []))].sort(),
    since: alerts[0] && Date.parse(alerts[0].activeAt),
  };
}

/** Returns all alerting rules. Rules with the same name and severity are one group. */
export function alertGroups(groups: RuleGroup[]): AlertGroup[] {
  const rules = groups.flatMap((group) => group.rules).filter((rule) => rule.type === "alerting");
  const named = groupBy(rules, (rule) => `${rule.name}\n${severityOf(rule)}`);
  return [...named.values()]
    .map(group)
    .sort(
      (a, b) =>
        STATES.indexOf(a.state) - STATES.indexOf(b.state) ||
        severityRank(a.severity) - severityRank(b.severity) ||
        (b.since ?? 0) - (a.since ?? 0) ||
        a.name.localeCompare(b.name),
    );
}

/** Returns the number of alerts by state. Rules without alerts count as inactive. */
export function countsOf(groups: AlertGroup[]): Record<string, number> {
  const counts: Record<string, number> = { firing: 0, pending: 0, inactive: 0 };
  for (const { rules, alerts } of groups) {
    for (const { state } of alerts) counts[state] = (counts[state] ?? 0) + 1;
    counts.inactive = (counts.inactive ?? 0) + rules.filter((rule) => !rule.alerts.length).length;
  }
  return counts;
}

/** Returns the groups and alerts that match a search. An empty list of states selects all. */
export function filtered(groups: AlertGroup[], search: string, states: string[]): AlertGroup[] {
  const matches = matcher(search);
  return groups.flatMap((group) => {
    const about = [group.name, group.severity, ...group.rules.map((rule) => selector(rule.labels))].join(" ");
    const whole = matches(about);
    const alerts = group.alerts.filter(
      (alert) =>
        (!states.length || states.includes(alert.state)) && (whole || matches(`${about} ${selector(alert.labels)}`)),
    );
    const wanted =
      alerts.length || (whole && (!states.length || (states.includes("inactive") && group.state === "inactive")));
    return wanted ? [{ ...group, alerts }] : [];
  });
}

/** Whether an alert with these labels belongs to a group. The severity of a rule may be a template, or come from its series. */
export const belongsTo = ({ name, severity, rules }: AlertGroup, labels: Labels): boolean =>
  labels.alertname === name && (labels.severity === severity || (rules[0]?.labels.severity?.includes("{{") ?? true));
