import { useMemo, useState } from "preact/hooks";
import { lacksData, splitMessages } from "../api/sources";
import { type QueryData, seriesOf } from "../api/types";
import { useApi } from "../api/useApi";
import { useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { Badge, Choice, Loading } from "../common/controls";
import { percent, value } from "../common/format";
import { Link } from "../common/Link";
import { MissingData, noneOf, Page } from "../common/Page";
import { SortHeader } from "../common/SortHeader";
import { dayStart, monthStart, time } from "../common/time";
import { queryLink } from "../query/url";
import { Days } from "./Days";
import classes from "./Slo.module.css";
import {
  type Achievement,
  achievementOf,
  budgetUse,
  burnRate,
  errorQuery,
  EVENTS,
  hoursOf,
  OBJECTIVES,
  type Period,
  runsOut,
  type Slo,
  slosOf,
} from "./slo";

const HOUR = 3_600_000;
const DAY = 24 * HOUR;

/** Service level objectives of all clusters. The one with the least remaining error budget comes first. */
export default function SloPage() {
  const names = useApi<string[]>("label/__name__/values");
  return (
    <Page title="SLOs" state={names}>
      {(all) => {
        const query = errorQuery(all);
        if (query) return <Slos query={query} hasEvents={all.includes(EVENTS)} hasWarned={lacksData(names.response)} />;
        return (
          <div class="card">
            <b>{noneOf("service level objectives", names)}</b>
            <p>
              This page reads the recording rules that sloth and pyrra generate, such as{" "}
              <code>slo:sli_error:ratio_rate1h</code> and <code>slo:objective:ratio</code>.
            </p>
          </div>
        );
      }}
    </Page>
  );
}

/** Returns a calendar month and its quarter: the current month, the previous one, or the last one of the previous quarter. */
function periodsOf(now: number, zone: string, when: string): { month: Period; quarter: Period } {
  const month = (offset: number) => monthStart(now, zone, offset);
  const quarterOf = (shift: number) => shift - ((Number(time(month(shift), zone).slice(5, 7)) - 1) % 3);
  const shift = when === "quarter" ? quarterOf(0) - 1 : when === "last" ? -1 : 0;
  const quarter = quarterOf(shift);
  return {
    month: { from: month(shift), to: month(shift + 1) },
    quarter: { from: month(quarter), to: month(quarter + 3) },
  };
}

function Slos({ query, hasEvents, hasWarned }: { query: string; hasEvents: boolean; hasWarned: boolean }) {
  const [when, setWhen] = useParam("period", "this");
  const { zone } = useSettings();
  const [now] = useState(Date.now);
  const { month, quarter } = periodsOf(now, zone, when);
  const { from, to } = hoursOf(quarter, now);
  const range = { start: from / 1_000, end: to / 1_000, step: HOUR / 1_000 };
  const past = useApi<QueryData>("query_range", { query, max_source_resolution: "auto", ...range });
  const events = useApi<QueryData>(hasEvents ? "query_range" : undefined, {
    query: EVENTS,
    max_source_resolution: "auto",
    ...range,
  });
  const current = useApi<QueryData>("query", { query });
  const targets = useApi<QueryData>("query", { query: OBJECTIVES });
  const error = past.error ?? events.error ?? current.error ?? targets.error;
  const slos = useMemo(
    () =>
      slosOf(
        [past, current].flatMap(({ response }) => seriesOf(response?.data)),
        seriesOf(targets.response?.data),
        seriesOf(events.response?.data),
      ),
    [past.response, current.response, targets.response, events.response],
  );
  const isLoading = !past.error && (!past.response || (hasEvents && !events.response && !events.error));
  return (
    <div class="card">
      <div class="row">
        <Choice
          label="Period"
          value={when}
          onChange={setWhen}
          options={[
            { value: "this", label: "This month" },
            { value: "last", label: "Last month" },
            { value: "quarter", label: "Last quarter" },
          ]}
        />
        <span class="dim">The error budget is that of the whole month or quarter.</span>
      </div>
      {past.response && lacksData(past.response) && !hasWarned && (
        <MissingData messages={splitMessages(past.response).missing} />
      )}
      {error && <p class="bad">{error.message}</p>}
      {isLoading && <Loading />}
      {past.response && !isLoading && <Table slos={slos} month={month} quarter={quarter} now={now} zone={zone} />}
    </div>
  );
}

/** Returns the days of a month. */
function daysOf({ from, to }: Period, zone: string): Period[] {
  const starts = Array.from({ length: 32 }, (_, i) => dayStart(from, zone, i)).filter((start) => start <= to);
  return starts.slice(1).map((end, i) => ({ from: starts[i] ?? end, to: end }));
}

/** Links to the day around an hour of a month. The graph has the same points as this page, and thus the same maximum. */
function graphLink({ expr }: Slo, at: number, month: Period, now: number): string {
  const { from, to } = hoursOf(month, now);
  const [start, end] = [Math.max(from + HOUR, at - DAY / 2), Math.min(to, at + DAY / 2)];
  return queryLink(expr, "graph", { end, range: Math.max(HOUR, end - start), step: HOUR });
}

interface TableProps {
  slos: Slo[];
  month: Period;
  quarter: Period;
  now: number;
  zone: string;
}

type Column = "month" | "quarter" | "burn" | "worst";

function Table({ slos, month, quarter, now, zone }: TableProps) {
  const [by, setBy] = useState<Column>("month");
  const rows = slos.map((slo) => {
    const [inMonth, inQuarter] = [budgetUse(slo, month), budgetUse(slo, quarter)];
    return { slo, inMonth, inQuarter, burn: burnRate(slo), achievement: achievementOf(slo, quarter, now) };
  });
  type Row = (typeof rows)[number];
  // Rows are sorted by these values, the largest first.
  const sortKeys: Record<Column, (row: Row) => number> = {
    month: (row) => -(row.inMonth.remaining ?? 9),
    quarter: (row) => -(row.inQuarter.remaining ?? 9),
    burn: (row) => row.burn ?? -1,
    worst: (row) => row.inMonth.worst?.ratio ?? -1,
  };
  const hasScopes = slos.some((slo) => slo.scope);
  const isCurrent = now < month.to;
  const days = useMemo(() => daysOf(month, zone), [month.from, zone]);
  const monthName = new Date(month.from + DAY).toLocaleString("en", { month: "long", timeZone: "UTC" });
  const quarterName = `Q${Math.ceil(Number(time(quarter.from, zone).slice(5, 7)) / 3)}`;
  const header = (column: Column, title: string) => (
    <SortHeader
      title={title}
      // The least remaining budget comes first, but the highest error ratio.
      order={by !== column ? undefined : column === "month" || column === "quarter" ? "ascending" : "descending"}
      onSort={() => setBy(column)}
    />
  );
  return (
    <div class="scroll">
      <table class={classes.table} data-slos>
        <thead>
          <tr>
            <th>Service</th>
            <th>Objective</th>
            <th hidden={!hasScopes}>Scope</th>
            <th>Achieved in {quarterName}</th>
            <th>Errors by day</th>
            {header("worst", `Worst hour of ${monthName}`)}
            {header("month", `Budget left in ${monthName}`)}
            {header("quarter", `Budget left in ${quarterName}`)}
            {isCurrent && header("burn", "Burn rate")}
          </tr>
        </thead>
        <tbody>
          {rows
            .toSorted((a, b) => sortKeys[by](b) - sortKeys[by](a))
            .map(({ slo, inMonth, inQuarter, burn, achievement }) => (
              <tr key={slo.key}>
                <td>
                  <b>{slo.service || slo.name}</b>
                </td>
                <td>
                  {slo.service && slo.name}{" "}
                  {slo.objective !== undefined && (
                    <span class="dim">{Number((100 * slo.objective).toPrecision(9))} %</span>
                  )}
                </td>
                <td hidden={!hasScopes}>{slo.scope}</td>
                <td data-achieved>{achievement ? <Achieved {...achievement} /> : "–"}</td>
                <td>
                  <Days slo={slo} days={days} zone={zone} />
                </td>
                <td class="num">
                  {inMonth.worst && (
                    <Link to={graphLink(slo, inMonth.worst.at, month, now)}>
                      {percent(inMonth.worst.ratio)} at {time(inMonth.worst.at, zone).slice(5, 16)}
                    </Link>
                  )}
                </td>
                <td class="num">
                  <Remaining share={inMonth.remaining} isBurning={runsOut(slo, month, now)} />
                </td>
                <td class="num">
                  <Remaining share={inQuarter.remaining} isBurning={runsOut(slo, quarter, now)} />
                </td>
                {isCurrent && (
                  <td class="num">
                    {burn === undefined ? (
                      "–"
                    ) : (
                      <span class={burn > 1 ? "bad" : ""}>{value(Number(burn.toPrecision(2)))}×</span>
                    )}
                  </td>
                )}
              </tr>
            ))}
        </tbody>
      </table>
    </div>
  );
}

const TONES = { met: "good", "met so far": "good", "at risk": "warn", missed: "bad" };

/** Numbers are rounded down, so that a missed objective does not look as if it were met. */
const Achieved = ({ verdict, achieved, coverage }: Achievement) => (
  <>
    <Badge tone={TONES[verdict]}>{verdict}</Badge> {Math.floor(1e5 * achieved + 1e-6) / 1e3} %
    {coverage < 0.99 && (
      <div class="dim small">data for {coverage < 0.01 ? "under 1" : Math.floor(100 * coverage)} % of the time</div>
    )}
  </>
);

const Remaining = ({ share, isBurning }: { share?: number; isBurning: boolean }) =>
  share === undefined ? (
    <>–</>
  ) : (
    <>
      <Badge tone={share < 0 ? "bad" : share < 0.25 || isBurning ? "warn" : "good"}>{percent(share)}</Badge>
      {isBurning && share > 0 && <div class="dim small">runs out at this rate</div>}
    </>
  );
