import { useMemo } from "preact/hooks";
import { callApi } from "../api/client";
import { type IsExternal, lacksData } from "../api/sources";
import { type Labels, type QueryData, type Series, seriesOf } from "../api/types";
import { useLoad } from "../api/useLoad";
import { useSettings } from "../app/settings";
import { Badge, Spinner } from "../common/controls";
import { Dialog } from "../common/Dialog";
import { selector } from "../common/format";
import { Metric } from "../common/Metric";
import { time } from "../common/time";
import { unitOf, withUnit } from "../query/units";
import { queryOf } from "./links";
import { type Reason, reasonsOf, seriesOfAlert } from "./reasons";
import classes from "./Rules.module.css";
import type { AlertingRule } from "./types";

/** The first column is this long before the alert, in ms. */
const BEFORE = 300_000;
const MAX_VALUES = 3;

export interface Subject {
  rule: AlertingRule;
  labels: Labels;
  /** The time since which the condition holds, in ms. */
  began: number;
  isActive: boolean;
}

interface Props {
  subject: Subject;
  isExternal?: IsExternal;
  onClose: () => void;
}

/** The conditions of an alert and their values, before it began, when it began and at the last evaluation. */
export function WhyDialog({ subject: { rule, labels, began, isActive }, isExternal, onClose }: Props) {
  const { zone } = useSettings();
  const parts = useMemo(() => {
    // The table shows the text of the rule, but the queries read only the series of this alert.
    const narrow = ({ query }: Reason) => queryOf({ ...rule, query }, labels, isExternal);
    return reasonsOf(rule.query).map((part) => ({ ...part, text: part.query, query: narrow(part) }));
  }, [rule, labels]);
  const own = Object.fromEntries(Object.entries(labels).filter(([name]) => !(name in rule.labels)));
  const last = Date.parse(rule.lastEvaluation);
  const columns: [string, number][] = [
    ["Before", began - BEFORE],
    ["When it began", began],
  ];
  if (isActive && last > began) columns.push(["Last evaluation", last]);
  return (
    <Dialog wide title={`Why ${rule.name} ${isActive ? "is" : "was"} active`} onClose={onClose}>
      <Metric labels={labels} without={["alertname"]} />
      <div class="scroll">
        <table class="stacking" data-reasons>
          <thead>
            <tr>
              <th style={{ width: "100%" }}>Part of the expression</th>
              {columns.map(([title, at]) => (
                <th key={title} class="num">
                  {title}
                  <div style={{ fontWeight: "normal" }}>{time(at, zone).slice(5)}</div>
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {parts.map((part, i) => (
              <tr key={i}>
                <td style={{ paddingLeft: `${8 + 16 * part.depth}px` }}>
                  <div class={`mono ${classes.part}`} title={part.text}>
                    {part.text}
                  </div>
                </td>
                {columns.map(([title, at]) => (
                  <td key={title} class="num" data-title={title}>
                    <Result part={part} at={at} labels={own} />
                  </td>
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </div>
    </Dialog>
  );
}

function Result({ part, at, labels }: { part: Reason; at: number; labels: Labels }) {
  const { value: response, error } = useLoad(
    (signal) => callApi<QueryData>("query", { query: part.query, time: at / 1_000 }, { signal }),
    `${at} ${part.query}`,
  );
  if (error) return <span title={error.message}>failed</span>;
  if (!response) return <Spinner />;
  const { data } = response;
  const series: Series[] =
    data.resultType === "scalar" ? [{ metric: {}, value: data.result }] : seriesOfAlert(seriesOf(data), labels);
  const isPartial = lacksData(response);
  const verdict = series.length ? <Badge tone="bad">holds</Badge> : <span class="dim">does not hold</span>;
  return (
    <>
      {!series.length && isPartial ? null : part.isCondition ? verdict : <Values series={series} query={part.query} />}
      {isPartial && (
        <div title={response.warnings.join("\n")}>
          <Badge tone="warn">data missing</Badge>
        </div>
      )}
    </>
  );
}

function Values({ series, query }: { series: Series[]; query: string }) {
  if (!series.length) return <span class="dim">no series</span>;
  return (
    <>
      {series.slice(0, MAX_VALUES).map(({ metric, value }, i) => (
        <span key={i} title={selector(metric)}>
          {i > 0 && ", "}
          {value ? withUnit(Number(value[1]), unitOf(query)) : "histogram"}
        </span>
      ))}
      {series.length > MAX_VALUES && <span class="dim"> and {series.length - MAX_VALUES} more</span>}
    </>
  );
}
