import { type IsExternal, summary, useIsExternal, useSources } from "../api/sources";
import type { ApiState } from "../api/useApi";
import { useLoad } from "../api/useLoad";
import { useListParam, useParam } from "../app/location";
import { isQuery } from "../app/service";
import { useSettings } from "../app/settings";
import { Badge, Loading } from "../common/controls";
import { FilterButtons } from "../common/FilterButtons";
import { Link } from "../common/Link";
import { noneOf, Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { Search } from "../common/Search";
import { brief } from "../common/time";
import { AlertCard } from "./AlertCard";
import { type AlertGroup, alertGroups, alertTone, countsOf, filtered } from "./alerts";
import { troubleOf } from "./health";
import { loadHistory, STEP } from "./history";
import { useRules } from "./useRules";

export default function AlertsPage() {
  const state = useRules("alert");
  const isExternal = useIsExternal();
  const [search] = useParam("search");
  const tools = (
    <>
      {isQuery && <Link to="backtest">Try an alert</Link>}
      <Search label="Search names and labels" />
    </>
  );
  return (
    <Page title="Alerts" tools={tools} state={state}>
      {({ groups }) =>
        isExternal ? (
          <Alerts all={alertGroups(groups)} search={search} state={state} isExternal={isExternal} />
        ) : (
          <Loading />
        )
      }
    </Page>
  );
}

interface Props {
  all: AlertGroup[];
  search: string;
  state: ApiState<unknown>;
  isExternal: IsExternal;
}

function Alerts({ all, search, state, isExternal }: Props) {
  const complete = state.response?.complete;
  const pairs = all.flatMap((group) => group.rules).flatMap((rule) => Object.entries(rule.labels));
  const by = [
    ...new Set(["alertname", "severity", ...pairs.filter((pair) => isExternal(...pair)).map(([label]) => label)]),
  ].sort();
  // The history changes with each step, and when an alert changes its state.
  const round = [Math.floor((state.updatedAt ?? 0) / STEP), ...all.map((group) => group.state)].join();
  const history = useLoad(async (signal) => (isQuery ? loadHistory({}, by, signal) : undefined), by.join(), round);
  const firing =
    ["bad", "warn"].find((tone) => all.some((group) => alertTone(group.state, group.severity) === tone)) ?? "";
  const [states] = useListParam("state");
  const { verdict } = useSources();
  const { zone } = useSettings();
  const counts = countsOf(all);
  const shown = filtered(all, search, states);
  const isPartial = verdict.state === "missing" || (!complete && verdict.state !== "replica");
  const troubled = all.filter((group) => group.rules.some(troubleOf)).length;
  /** Sources that are missing may have more alerts. */
  const countOf = (state: string): number | string => {
    const count = counts[state] ?? 0;
    if (!isPartial) return count;
    return count ? `${count.toLocaleString("en")}+` : "unknown";
  };
  return (
    <>
      <div class="row" data-summary>
        <FilterButtons param="state" tones={{ firing, pending: "", inactive: "" }} count={countOf} />
        {isPartial && (
          <Link to="endpoints">
            <Badge tone="warn">
              Unknown:{" "}
              {verdict.state === "missing" ? summary(verdict, (millis) => brief(millis, zone)) : "some sources"}
            </Badge>
          </Link>
        )}
        {troubled > 0 && (
          <Badge tone="warn">
            {troubled === 1 ? "1 rule has" : `${troubled} rules have`} failed or {troubled === 1 ? "lacks" : "lack"}{" "}
            data
          </Badge>
        )}
        {isQuery && all.length > 0 && (
          <span class="dim small end">
            {history.error
              ? `The last 24 hours cannot be shown: ${history.error.message}`
              : `Strips: last 24 hours${history.value?.isPartial ? ", incomplete" : ""}`}
          </span>
        )}
      </div>
      {!shown.length && <p class="dim">{noneOf(all.length ? "matching alerts" : "alerting rules", state)}</p>}
      <div>
        <Rows items={shown} height={48}>
          {(group) => (
            <AlertCard
              key={`${group.name} ${group.severity}`}
              group={group}
              open={shown.length === 1}
              history={history.value}
              isExternal={isExternal}
            />
          )}
        </Rows>
      </div>
    </>
  );
}
