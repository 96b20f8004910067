import { useState } from "preact/hooks";
import { type IsExternal, useIsExternal } from "../api/sources";
import { useListParam, useParam } from "../app/location";
import { isQuery } from "../app/service";
import { Badge, Choice } from "../common/controls";
import { duration, selector } from "../common/format";
import { FilterButtons } from "../common/FilterButtons";
import { Icon } from "../common/icons";
import { Link } from "../common/Link";
import { Metric } from "../common/Metric";
import { noneOf, Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { matcher } from "../common/matcher";
import { Search } from "../common/Search";
import { queryLink } from "../query/url";
import { alertTone, severityOf } from "./alerts";
import { lastEvaluation, TroubleBadges, TroubleNote } from "./Evaluation";
import { backtestLink, ruleLink } from "./links";
import classes from "./Rules.module.css";
import type { Rule, RuleGroup } from "./types";
import { useRules } from "./useRules";

function select(groups: RuleGroup[], search: string, type: string, healths: string[]): RuleGroup[] {
  const matches = matcher(search);
  const text = (group: RuleGroup, rule: Rule) =>
    `${group.file} ${group.name} ${rule.name} ${rule.query} ${selector(rule.labels)}`;
  const wanted = (rule: Rule) =>
    (type === "all" || rule.type === type) && (!healths.length || healths.includes(rule.health));
  return groups
    .map((group) => ({ ...group, rules: group.rules.filter((rule) => wanted(rule) && matches(text(group, rule))) }))
    .filter((group) => group.rules.length);
}

const HEALTHS = { ok: "good", err: "bad", unknown: "" };

export default function RulesPage() {
  const state = useRules("all");
  const isExternal = useIsExternal();
  const [search] = useParam("search");
  const [type, setType] = useParam("type", "all");
  const [healths] = useListParam("health");
  const tools = (
    <>
      <Search label="Search names, expressions, files" />
      <Choice
        label="Type"
        value={type}
        onChange={setType}
        options={[
          { value: "all", label: "All" },
          { value: "alerting", label: "Alerting" },
          { value: "recording", label: "Recording" },
        ]}
      />
    </>
  );
  return (
    <Page title="Rules" tools={tools} state={state}>
      {({ groups }) => {
        const found = select(groups, search, type, healths);
        if (!groups.length) return <p class="dim">{noneOf("rules", state)}</p>;
        const rules = groups.flatMap((group) => group.rules);
        return (
          <>
            <FilterButtons
              param="health"
              tones={HEALTHS}
              count={(health) => rules.filter((rule) => rule.health === health).length}
            />
            {!found.length && <p class="dim">{noneOf("matching rules", state)}</p>}
            <div>
              <Rows items={found} height={200}>
                {(group) => (
                  <section key={`${group.file} ${group.name}`} style={{ marginBottom: "20px" }}>
                    <div class="row">
                      <h2 class="break">{group.name}</h2>
                      <TroubleBadges rules={group.rules} />
                    </div>
                    <p class="dim small break" style={{ marginBottom: "6px" }}>
                      {group.file}, every {duration(group.interval * 1_000)}, {lastEvaluation(group)}
                      {group.member && `, by ${group.member}`}
                    </p>
                    {group.rules.map((rule) => (
                      <RuleCard
                        key={`${rule.name} ${rule.query} ${selector(rule.labels)}`}
                        rule={rule}
                        isExternal={isExternal}
                      />
                    ))}
                  </section>
                )}
              </Rows>
            </div>
          </>
        );
      }}
    </Page>
  );
}

const toneOf = (rule: Rule): string =>
  rule.health === "err" ? "bad" : rule.type === "alerting" ? alertTone(rule.state, severityOf(rule)) : "";

function RuleCard({ rule, isExternal }: { rule: Rule; isExternal?: IsExternal }) {
  const [isOpen, setOpen] = useState(false);
  const { cluster, ...labels } = rule.labels;
  return (
    <div class={`${classes.rule} ${toneOf(rule)}`} data-rule={rule.name}>
      <div class={classes.title}>
        <button type="button" class={`plain ${classes.open}`} aria-expanded={isOpen} onClick={() => setOpen(!isOpen)}>
          <Icon name={isOpen ? "down" : "right"} size={14} />
          <b class="break">{rule.name}</b>
          <Badge tone={toneOf(rule)}>{rule.type === "alerting" ? rule.state : "recording"}</Badge>
          {cluster && <Badge>{cluster}</Badge>}
          {Object.keys(labels).length > 0 && <Metric labels={labels} />}
        </button>
        <span class="dim small">{lastEvaluation(rule)}</span>
      </div>
      <TroubleNote rule={rule} />
      {isOpen && (
        <div class={classes.body}>
          <pre>{rule.query}</pre>
          <p class="row">
            {isQuery && <Link to={ruleLink(rule, rule.labels, isExternal)}>Graph</Link>}
            {isQuery && rule.type === "alerting" && (
              <Link to={backtestLink([rule], isExternal)}>Try over the last weeks</Link>
            )}
            {isQuery && rule.type === "recording" && (
              <Link to={queryLink(selector({ __name__: rule.name }), "graph")}>Graph of the result</Link>
            )}
            {rule.type === "alerting" && rule.duration > 0 && (
              <span class="dim">for {duration(rule.duration * 1_000)}</span>
            )}
          </p>
        </div>
      )}
    </div>
  );
}
