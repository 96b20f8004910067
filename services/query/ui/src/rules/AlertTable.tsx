import { useState } from "preact/hooks";
import type { IsExternal } from "../api/sources";
import type { Labels } from "../api/types";
import { useLoad } from "../api/useLoad";
import { isQuery } from "../app/service";
import { useSettings } from "../app/settings";
import { Badge } from "../common/controls";
import { groupBy } from "../common/groupBy";
import { ExternalLink, Link } from "../common/Link";
import { Metric } from "../common/Metric";
import { Rows } from "../common/Rows";
import { brief, time } from "../common/time";
import { unitOf, withUnit } from "../query/units";
import { type ActiveAlert, type AlertGroup, alertTone, belongsTo } from "./alerts";
import { DAY, type History, keyOf, loadHistory } from "./history";
import { HistoryStrip } from "./HistoryStrip";
import { ruleOf } from "./links";
import { type Subject, WhyDialog } from "./WhyDialog";

interface Props {
  group: AlertGroup;
  /** The history of all groups. That of single alerts is refreshed with it. */
  history?: History;
  linkOf: (labels: Labels, began: number, alert?: ActiveAlert) => string;
  isExternal: IsExternal;
}

/** The active alerts of a group, and those that were resolved in the last day. */
export function AlertTable({ group, history, linkOf, isExternal }: Props) {
  const { name, severity, alerts, rules } = group;
  const { zone } = useSettings();
  const [subject, setSubject] = useState<Subject>();
  const load = async (signal: AbortSignal) =>
    isQuery ? loadHistory({ alertname: name }, undefined, signal) : undefined;
  const { value, error } = useLoad(load, name, history);
  const past = groupBy(value?.episodes.filter(({ labels }) => belongsTo(group, labels)) ?? [], ({ labels }) =>
    keyOf(labels),
  );
  // The rules also have the alerts that a filter hides.
  const active = new Set(rules.flatMap((rule) => rule.alerts.map((alert) => keyOf(alert.labels))));
  const ended = [...past]
    .flatMap(([key, episodes]) => (active.has(key) ? [] : episodes.slice(-1)))
    .sort((a, b) => b.from - a.from);
  const rows: { labels: Labels; from: number; alert?: ActiveAlert }[] = [
    ...alerts.map((alert) => ({ labels: alert.labels, from: Date.parse(alert.activeAt), alert })),
    ...ended,
  ];
  if (!rows.length) return null;
  return (
    <div class="scroll">
      <table class="stacking">
        <thead>
          <tr>
            <th style={{ width: "100%" }}>Alert</th>
            <th>State</th>
            <th class="num">Value</th>
            <th class="num">Began</th>
            <th hidden={!isQuery}>Last 24 hours{(error || value?.isPartial) && " (incomplete)"}</th>
            <th hidden={!isQuery}>
              <span class="hidden">Details</span>
            </th>
          </tr>
        </thead>
        <Rows items={rows} height={52} columns={6}>
          {({ labels, from, alert }) => (
            <tr key={keyOf(labels)}>
              <td>
                <Metric labels={labels} without={["alertname", "severity"]} />
                {Object.entries(alert?.annotations ?? {})
                  .filter(([name]) => !name.startsWith("runbook"))
                  .map(([name, text]) => (
                    <div key={name} class="dim small">
                      {name}:{" "}
                      {/^https?:/.test(text) ? <ExternalLink to={text}>{text}</ExternalLink> : <bdi>{text}</bdi>}
                    </div>
                  ))}
              </td>
              <td data-title="">
                <Badge tone={alert && alertTone(alert.state, severity)}>
                  {alert?.state ?? (value?.isPartial ? "unknown" : "resolved")}
                </Badge>
              </td>
              <td class="num" data-title={alert ? "Value" : ""}>
                {alert && withUnit(Number(alert.value), unitOf(alert.rule.query))}
              </td>
              <td class="num" data-title="Began" title={time(from, zone)}>
                {alert || from > Date.now() - DAY ? brief(from, zone) : "over a day ago"}
              </td>
              {isQuery && (
                <>
                  <td>
                    <HistoryStrip episodes={past.get(keyOf(labels)) ?? []} severity={severity} linkOf={linkOf} />
                  </td>
                  <td class="num">
                    <button
                      type="button"
                      class="quiet small"
                      onClick={() =>
                        setSubject({
                          rule: alert?.rule ?? ruleOf(rules, labels),
                          labels,
                          began: from,
                          isActive: Boolean(alert),
                        })
                      }
                    >
                      Why?
                    </button>{" "}
                    <Link to={linkOf(labels, from, alert)}>Find the cause</Link>
                  </td>
                </>
              )}
            </tr>
          )}
        </Rows>
      </table>
      {subject && <WhyDialog subject={subject} isExternal={isExternal} onClose={() => setSubject(undefined)} />}
    </div>
  );
}
