import { useState } from "preact/hooks";
import type { IsExternal } from "../api/sources";
import type { Labels } from "../api/types";
import { isQuery } from "../app/service";
import { useSettings } from "../app/settings";
import { Badge } from "../common/controls";
import { ago, duration } from "../common/format";
import { Icon } from "../common/icons";
import { ExternalLink, Link } from "../common/Link";
import { briefAll } from "../common/time";
import { commonLabels } from "../query/lines";
import { type ActiveAlert, type AlertGroup, alertTone, belongsTo, STATES } from "./alerts";
import { AlertTable } from "./AlertTable";
import { lastEvaluation, TroubleBadges, TroubleNote } from "./Evaluation";
import type { History } from "./history";
import { HistoryStrip } from "./HistoryStrip";
import { backtestLink, causeLink, ruleLink, ruleOf } from "./links";
import classes from "./Rules.module.css";

/** Shortens templates such as `{{ $labels.instance }}` to `{instance}`. Only alerts have the values. */
const withoutTemplates = (text: string): string =>
  text.replace(/\{\{(.*?)\}\}/g, (_, template: string) => `{${/\$labels\.(\w+)/.exec(template)?.[1] ?? "value"}}`);

const summaryOf = ({ alerts, rules }: AlertGroup): string => {
  const annotations = alerts[0]?.annotations ?? rules[0]?.annotations ?? {};
  const text = annotations.summary ?? annotations.message ?? annotations.description ?? "";
  return alerts.length ? text : withoutTemplates(text);
};

interface Props {
  group: AlertGroup;
  open: boolean;
  history?: History;
  isExternal: IsExternal;
}

/** All alerts with one name. Opening it shows each alert and the expressions of the rules. */
export function AlertCard({ group, open, history, isExternal }: Props) {
  const { zone } = useSettings();
  const [isOpen, setOpen] = useState(open);
  const { name, severity, state, alerts, clusters, rules } = group;
  const tone = alertTone(state, severity);
  const episodes = history?.episodes.filter(({ labels }) => belongsTo(group, labels)) ?? [];
  const linkOf = (labels: Labels, began: number, alert?: ActiveAlert) =>
    causeLink(alert?.rule ?? ruleOf(rules, labels), labels, began, isExternal, alert !== undefined);
  // The title is about the oldest active alert, or else about the latest one that has ended.
  const [first] = alerts;
  const shown = first
    ? { labels: first.labels, from: Date.parse(first.activeAt) }
    : episodes.toSorted((a, b) => b.from - a.from)[0];
  const runbook = [...alerts, ...rules]
    .map(({ annotations }) => annotations.runbook_url ?? annotations.runbook)
    .find(Boolean);
  return (
    <section class={`${classes.rule} ${tone}`} data-alert={name}>
      <div class={classes.title}>
        <button type="button" class={`plain ${classes.open}`} aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          <Icon name={isOpen ? "down" : "right"} size={14} />
          <b>{name}</b>
          {severity && <Badge>{severity}</Badge>}
          {!alerts.length && <Badge tone={tone}>{state}</Badge>}
          {STATES.map((one) => {
            const count = alerts.filter((alert) => alert.state === one).length;
            return (
              count > 0 && (
                <Badge key={one} tone={alertTone(one, severity)}>
                  {count} {one}
                </Badge>
              )
            );
          })}
          {clusters.map((cluster) => (
            <Badge key={cluster}>{cluster}</Badge>
          ))}
          <TroubleBadges rules={rules} />
          <span class={`dim grow ${classes.summary}`}>{summaryOf(group)}</span>
        </button>
        {runbook && <ExternalLink to={runbook}>Runbook</ExternalLink>}
        {isQuery && shown && <Link to={linkOf(shown.labels, shown.from, first)}>Find the cause</Link>}
        {shown && (
          <span class="dim" title={`${ago(Date.now() - shown.from)} ago`}>
            {first ? "since" : "last at"} {briefAll([shown.from], zone)}
          </span>
        )}
        {isQuery && <HistoryStrip episodes={episodes} severity={severity} linkOf={linkOf} />}
      </div>
      {isOpen && (
        <div class={classes.body}>
          {rules.map((rule, i) => (
            <TroubleNote key={i} rule={rule} />
          ))}
          <AlertTable group={group} history={history} linkOf={linkOf} isExternal={isExternal} />
          {[...new Map(rules.map((rule) => [rule.query, rule])).values()].map((rule) => (
            <div key={rule.query}>
              <pre>{rule.query}</pre>
              <p class="row">
                {isQuery && (
                  <Link
                    to={ruleLink(
                      rule,
                      commonLabels([rule, ...rules.filter((one) => one.query === rule.query)].map((one) => one.labels)),
                      isExternal,
                    )}
                  >
                    Graph
                  </Link>
                )}
                {isQuery && (
                  <Link to={backtestLink([rule, ...rules.filter((one) => one.query === rule.query)], isExternal)}>
                    Try over the last weeks
                  </Link>
                )}
                {rule.duration > 0 && <span class="dim">for {duration(rule.duration * 1_000)}</span>}
                <span class="dim small end">{lastEvaluation(rule)}</span>
              </p>
            </div>
          ))}
        </div>
      )}
    </section>
  );
}
