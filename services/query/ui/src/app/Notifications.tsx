import { badgeText, explain, summary, useSources } from "../api/sources";
import { Note } from "../common/controls";
import { Icon } from "../common/icons";
import { Link } from "../common/Link";
import { Popover } from "../common/Popover";
import { brief } from "../common/time";
import classes from "./App.module.css";
import { useSettings } from "./settings";

/** Shows on every page whether data are missing. The button opens a list of all problems with what to check first. */
export function Notifications() {
  const { verdict, notifications } = useSources();
  const { zone } = useSettings();
  const problems = [...verdict.missing.map(explain), ...verdict.messages, ...notifications.map(({ text }) => text)];
  const state = notifications.length && verdict.state === "complete" ? "missing" : verdict.state;
  const text =
    notifications.length && verdict.state === "complete"
      ? `${notifications.length} notification${notifications.length > 1 ? "s" : ""}`
      : badgeText(verdict);
  const details = verdict.missing.length ? summary(verdict, (millis) => brief(millis, zone)) : undefined;
  return (
    <div role="status" class={classes.sources} data-state={state}>
      <Popover
        align="end"
        class="plain"
        label={`Notifications: ${text}`}
        content={
          <>
            <Icon name={state === "complete" ? "check" : state === "unknown" ? "help" : "warn"} size={14} />
            <span class={classes.summary} title={details}>
              {text}
            </span>
          </>
        }
      >
        {(close) => (
          <div class={`stack ${classes.notifications}`} data-notifications>
            {details && <b>{details}</b>}
            {problems.length ? (
              <ul>
                {problems.map((problem) => (
                  <li key={problem} class="break">
                    {problem}
                  </li>
                ))}
              </ul>
            ) : (
              <p>{state === "none" ? "This service has no data to query." : "No problems are known."}</p>
            )}
            <p onClick={close}>
              <Link to="endpoints">Show all endpoints</Link> · <Link to="health">Diagnose</Link>
            </p>
          </div>
        )}
      </Popover>
    </div>
  );
}

/** Tells how to add the first endpoint. */
export function NoEndpoints() {
  if (useSources().verdict.state !== "none") return null;
  return (
    <div style={{ marginBottom: "14px" }}>
      <Note tone="warn">
        <b>This query service has no endpoints, and therefore no data.</b>
        <p>
          Start it with the gRPC address of a sidecar, a store or another query service:{" "}
          <code>--endpoint=HOST:10901</code>. For all addresses of a DNS name, use{" "}
          <code>--endpoint=dns+NAME:10901</code>.
        </p>
      </Note>
    </div>
  );
}
