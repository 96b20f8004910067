import { useEffect, useState } from "preact/hooks";
import { useLoad } from "../api/useLoad";
import { useListParam, useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { Choice, Field, Note, Spinner } from "../common/controls";
import { CopyText } from "../common/CopyText";
import { duration } from "../common/format";
import { Link } from "../common/Link";
import { MessageList, Problem } from "../common/Messages";
import { Metric } from "../common/Metric";
import { Rows } from "../common/Rows";
import { brief, parseDuration } from "../common/time";
import { Editor } from "../query/Editor";
import { backtest, MAX_EVALUATIONS, type Outcome, parseScopes, ruleText, scoped, type Trial } from "./backtest";
import { type Episode, keyOf } from "./history";
import { HistoryStrip } from "./HistoryStrip";
import { causeLink } from "./links";
import type { AlertingRule } from "./types";
import { type Subject, WhyDialog } from "./WhyDialog";

const RANGES = [
  { value: "1d", label: "1 day" },
  { value: "1w", label: "1 week" },
  { value: "2w", label: "2 weeks" },
  { value: "4w", label: "4 weeks" },
];

/** Returns a duration in the URL, in ms, and a field that changes it. */
function useDuration(name: string, label: string, defaultValue: string, min = 0) {
  const [text, setText] = useParam(name, defaultValue);
  const parse = (text: string) => [text.trim() === "0" ? 0 : parseDuration(text)].find((millis = -1) => millis >= min);
  const millis = parse(text) ?? parse(defaultValue) ?? 0;
  const commit = (next: string) => {
    const text = next.trim() || defaultValue;
    if (parse(text) !== undefined) setText(text);
    return parse(text) !== undefined;
  };
  return [millis, <Field showLabel label={label} value={duration(millis)} width="70px" onCommit={commit} />] as const;
}

/** Shows when an alerting rule would have fired. */
export default function BacktestPage() {
  const [query, setQuery] = useParam("expr");
  const [name] = useParam("name", "NewAlert");
  const [draft, setDraft] = useState(query);
  useEffect(() => setDraft(query), [query]);
  const [range, setRange] = useParam("range", "2w");
  const [hold, holdField] = useDuration("for", "for", "0s");
  const [keepFiringFor, keepField] = useDuration("keep_firing_for", "keep_firing_for", "0s");
  const [interval, intervalField] = useDuration("interval", "Interval", "1m", 1_000);
  const [attempt, setAttempt] = useState(0);
  const run = (text: string) => (text === query ? setAttempt(attempt + 1) : setQuery(text));
  const [scopeTexts, setScopes] = useListParam("scope");
  const scopes = parseScopes(scopeTexts);
  const trial = { query, scopes, hold, keepFiringFor, interval, range: parseDuration(range) ?? 0 };
  return (
    <div class="stack">
      <h1>Try an alert</h1>
      <div class="card stack">
        <div class="row" style={{ flexWrap: "nowrap", alignItems: "start" }}>
          <Editor value={draft} label="Expression of the alert" autoFocus={!query} onChange={setDraft} onRun={run} />
          <button type="button" class="primary" onClick={() => run(draft)}>
            Try
          </button>
        </div>
        <div class="row" style={{ columnGap: "20px" }}>
          {holdField}
          {keepField}
          {intervalField}
          <Choice label="Time" value={range} options={RANGES} onChange={setRange} />
        </div>
        {scopes.length > 0 && (
          <p class="row dim" data-scopes>
            Evaluated separately for
            {scopes.map((labels) => (
              <Metric key={keyOf(labels)} labels={labels} />
            ))}
            <button type="button" class="quiet small" onClick={() => setScopes([])}>
              Use all data together
            </button>
          </p>
        )}
        {!query.trim() ? (
          <p class="dim">Enter the expression of an alert to see when it would have fired.</p>
        ) : !trial.range || trial.range / interval > MAX_EVALUATIONS ? (
          <Note tone="warn">
            A trial has at most {MAX_EVALUATIONS.toLocaleString("en")} evaluations. Choose a longer interval or a
            shorter time.
          </Note>
        ) : (
          <Run key={JSON.stringify([trial, attempt])} name={name} trial={trial} />
        )}
      </div>
    </div>
  );
}

function Run({ name, trial }: { name: string; trial: Trial }) {
  const [share, setShare] = useState(0);
  const { value, error } = useLoad((signal) => backtest(trial, signal, setShare), trial.query);
  if (error) return <Problem error={error} />;
  if (value) return <Firings name={name} trial={trial} outcome={value} />;
  return (
    <p class="row dim" role="status">
      <Spinner /> {Math.round(100 * share)} % evaluated
    </p>
  );
}

const times = (count: number): string => (count === 1 ? "once" : `${count.toLocaleString("en")} times`);

function Firings({ name, trial, outcome }: { name: string; trial: Trial; outcome: Outcome }) {
  const { activations, end, warnings, hasDataSince } = outcome;
  const { zone } = useSettings();
  const [subject, setSubject] = useState<Subject>();
  const fired = activations.filter((one) => one.hasFired).reverse();
  const lengthOf = ({ firedAt, to }: (typeof fired)[number]) => Math.min(to, end) - firedAt;
  const total = fired.reduce((sum, one) => sum + lengthOf(one), 0);
  const series = new Set(fired.map((one) => keyOf(one.labels))).size;
  const pending = activations.length - fired.length;
  const rule = { name, type: "alerting", query: trial.query, labels: {}, duration: trial.hold / 1_000 } as AlertingRule;
  const ruleFor = (labels: Episode["labels"]): AlertingRule => {
    const scope =
      trial.scopes?.find((one) => Object.entries(one).every(([name, value]) => labels[name] === value)) ?? {};
    return { ...rule, labels: scope, query: scoped(trial.query, scope) };
  };
  const linkOf = (labels: Episode["labels"], began: number) => causeLink(ruleFor(labels), labels, began);
  return (
    <>
      {warnings.length > 0 && (
        <Note tone="warn">
          <b>The result may be incomplete</b>
          <MessageList texts={warnings} />
        </Note>
      )}
      {(hasDataSince ?? end) > end - trial.range + trial.interval && (
        <Note tone="warn">
          The expression has no data {hasDataSince ? `before about ${brief(hasDataSince, zone)}` : "in this time"}.
        </Note>
      )}
      <p data-verdict>
        <b>The alert would {fired.length ? `have fired ${times(fired.length)}` : "not have fired"}</b>
        {fired.length > 0 && `, for ${duration(total)} in total and for ${series} series`}.
        {pending > 0 && ` It would have been pending without firing ${times(pending)}.`}
      </p>
      <HistoryStrip episodes={fired.slice(0, 500)} severity="" linkOf={linkOf} span={trial.range} />
      <div class="row dim small" style={{ marginTop: "-8px" }}>
        <span class="grow">{brief(end - trial.range, zone)}</span>now
      </div>
      {fired.length > 0 && (
        <div class="scroll">
          <table class="stacking" data-firings>
            <thead>
              <tr>
                <th style={{ width: "100%" }}>Alert</th>
                <th class="num">Fired</th>
                <th class="num">Duration</th>
                <th>
                  <span class="hidden">Details</span>
                </th>
              </tr>
            </thead>
            <Rows items={fired} height={38} columns={4}>
              {(one) => (
                <tr key={`${keyOf(one.labels)} ${one.from}`}>
                  <td>
                    <Metric labels={one.labels} />
                  </td>
                  <td class="num" data-title="Fired">
                    {brief(one.firedAt, zone)}
                  </td>
                  <td class="num" data-title="Duration">
                    {duration(lengthOf(one))}
                    {one.to > end && ", still firing"}
                  </td>
                  <td class="num">
                    <button
                      type="button"
                      class="quiet small"
                      onClick={() =>
                        setSubject({ rule: ruleFor(one.labels), labels: one.labels, began: one.from, isActive: false })
                      }
                    >
                      Why?
                    </button>{" "}
                    <Link to={linkOf(one.labels, one.from)}>Find the cause</Link>
                  </td>
                </tr>
              )}
            </Rows>
          </table>
        </div>
      )}
      <CopyText label="For the rule file" what="rule" text={ruleText(name, trial)} />
      {subject && <WhyDialog subject={subject} onClose={() => setSubject(undefined)} />}
    </>
  );
}
