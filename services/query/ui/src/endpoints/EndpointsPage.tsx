import { explain, summary, toneOf, useSources } from "../api/sources";
import type { Endpoint, Endpoints } from "../api/types";
import { useApi } from "../api/useApi";
import { useParam } from "../app/location";
import { useSettings } from "../app/settings";
import { type Axis, axisOf } from "../common/axis";
import { AxisMarks } from "../common/AxisMarks";
import { Badge, Choice, Note } from "../common/controls";
import { ago } from "../common/format";
import { MessageList, Problem } from "../common/Messages";
import { Page } from "../common/Page";
import { Rows } from "../common/Rows";
import { Search } from "../common/Search";
import { brief } from "../common/time";
import { Absent, type AbsentEndpoint } from "./Absent";
import { Changes } from "./Changes";
import { EndpointRow } from "./EndpointRow";
import classes from "./Endpoints.module.css";
import { type Group, groupsOf } from "./groups";

/** Refresh interval, in ms. */
const INTERVAL = 5_000;

export default function EndpointsPage() {
  const state = useApi<Endpoints & { absent: AbsentEndpoint[] }>("endpoints", {}, INTERVAL);
  const notifications = useApi("notifications");
  const refresh = () => {
    state.refresh();
    notifications.refresh();
  };
  const [search] = useParam("search");
  const [show, setShow] = useParam("show", "all");
  const tools = (
    <>
      <Search label="Search names, addresses, labels" />
      <Choice
        label="Filter"
        value={show}
        onChange={setShow}
        options={[
          { value: "all", label: "All" },
          { value: "trouble", label: "Not in use" },
        ]}
      />
    </>
  );
  return (
    <Page title="Endpoints" tools={tools} state={state}>
      {(data) => {
        const now = state.updatedAt ?? Date.now();
        const axis = axisOf(data.endpoints, now);
        const endpoints = data.endpoints.filter((endpoint) => show === "all" || !endpoint.inUse);
        const groups = groupsOf({ ...data, endpoints }, search).filter((one) => show === "all" || one.endpoints.length);
        return (
          <>
            <Summary endpoints={data.endpoints} />
            {data.absent.length > 0 && <Absent absent={data.absent} now={now} refresh={refresh} />}
            {data.files
              .filter((file) => file.error)
              .map((file) => (
                <Problem key={file.flag} title={`--${file.flag}`} error={new Error(file.error ?? "")} />
              ))}
            {groups.map((group) => (
              <GroupCard key={group.target?.target ?? ""} group={group} axis={axis} />
            ))}
            <Changes data={data} now={now} />
          </>
        );
      }}
    </Page>
  );
}

/** Says whether data are missing, in the same words as query results do. */
function Summary({ endpoints }: { endpoints: Endpoint[] }) {
  const { verdict } = useSources();
  const { zone } = useSettings();
  const used = endpoints.filter((endpoint) => endpoint.inUse).length;
  const count = `${used} of ${endpoints.length} endpoints connected.`;
  if (verdict.state === "complete") {
    return (
      <p>
        <Badge tone="good">All sources up</Badge> {count}
      </p>
    );
  }
  return (
    <div data-sources={verdict.state}>
      <Note tone={toneOf(verdict)}>
        <b>{summary(verdict, (millis) => brief(millis, zone))}</b>. {count}
        <MessageList texts={[...verdict.missing.map(explain), ...verdict.messages]} />
      </Note>
    </div>
  );
}

function GroupCard({ group: { target, endpoints }, axis }: { group: Group; axis: Axis }) {
  const isFixed = target?.lastAnswer === "configured";
  return (
    <section class="card" style={{ padding: 0 }}>
      <div class={classes.head}>
        <div>
          <h2 class="mono break">{target?.target ?? "No longer in DNS"}</h2>
          {target && (
            <span class={`small ${target.stale ? "warn" : "dim"}`}>
              {isFixed ? "Fixed address" : `DNS: ${target.lastAnswer.replace(/^1 addresses$/, "1 address")}`}
              {target.stale && `; ${target.addresses.length} earlier addresses are still used`}
              {!isFixed && target.lastSuccess && `, ${ago(axis.now - Date.parse(target.lastSuccess))} ago`}
            </span>
          )}
        </div>
        {endpoints.length > 0 && <AxisMarks axis={axis} />}
      </div>
      <Rows items={endpoints} height={70}>
        {(endpoint) => <EndpointRow key={endpoint.address} endpoint={endpoint} axis={axis} />}
      </Rows>
    </section>
  );
}
