import { useEffect, useState } from "preact/hooks";
import { explain, summary, useSources, verdictOf } from "../api/sources";
import type { Completeness } from "../api/types";
import { useSettings } from "../app/settings";
import { Spinner } from "../common/controls";
import { bytes, short, took } from "../common/format";
import { Icon } from "../common/icons";
import { MessageList } from "../common/Messages";
import { brief } from "../common/time";
import { ErrorText, errorTitle } from "./QueryError";
import { QueryTrace } from "./QueryTrace";
import type { Result } from "./result";
import classes from "./StatusBar.module.css";
import type { QueryState } from "./useQuery";

interface Props {
  state: QueryState;
  /** Whether the result belongs to the panel and to the text in the editor. */
  isCurrent: boolean;
  /** Whether the result belongs to an earlier expression or to earlier options. */
  isOutdated: boolean;
  /** Whether the text in the editor has not been run. */
  isEdited: boolean;
}

const ICONS: Record<string, "check" | "warn" | "close"> = {
  complete: "check",
  replica: "warn",
  missing: "warn",
  failed: "close",
};

/** Shows the progress of the query, whether the result is complete, and its cost. */
export function StatusBar({ state: { phase, since, result, error, cancel }, isCurrent, isOutdated, isEdited }: Props) {
  const [open, setOpen] = useState(false);
  const { zone } = useSettings();
  const { verdict: sources, describe } = useSources();
  const formatTime = (millis: number) => brief(millis, zone);
  const verdict =
    isCurrent && result
      ? sources.state === "none"
        ? sources
        : verdictOf(result, describe(result.completeness?.lacks ?? []))
      : undefined;
  const hasEnded = phase === "done" || phase === "failed";
  const status = verdict?.state ?? (phase === "done" || (hasEnded && isEdited) ? "idle" : phase);
  const failure = status === "failed" ? error : undefined;
  const titles: Record<string, string> = {
    idle: isEdited && hasEnded ? "Not run yet" : "No query run yet",
    running: "Running…",
    cancelled: "Cancelled",
  };
  return (
    <div class={classes.bar} data-status={status} role={failure && "alert"}>
      <div class={classes.facts}>
        <span class={classes.verdict} role="status">
          {phase === "running" ? <Spinner /> : <Icon name={ICONS[status] ?? "info"} />}
          {verdict ? summary(verdict, formatTime) : failure ? errorTitle(failure, sources, formatTime) : titles[status]}
        </span>
        {phase === "running" && (
          <>
            <ElapsedTime since={since} />
            <button type="button" class="small" onClick={cancel}>
              Cancel
            </button>
          </>
        )}
        {isCurrent && result && <Facts result={result} />}
        {isOutdated && result && (
          <span class="dim" data-outdated>
            Showing the result of <code>{result.panel.exprs.filter(Boolean).join(", ")}</code> at{" "}
            {formatTime(result.time)}
          </span>
        )}
        {isCurrent && result?.completeness && (
          <button type="button" class="small quiet end" aria-expanded={open} onClick={() => setOpen(!open)}>
            Details <Icon name={open ? "up" : "down"} size={12} />
          </button>
        )}
      </div>
      {verdict && verdict.state !== "complete" && !open && (
        <MessageList
          sources
          texts={
            verdict.missing.length
              ? verdict.missing.filter((one) => one.replicaAnswers === (verdict.state === "replica")).map(explain)
              : verdict.messages
          }
        />
      )}
      {error && phase === "cancelled" && <p>{error.message}</p>}
      {failure && <ErrorText error={failure} sources={sources} />}
      {open && verdict && result?.completeness && (
        <>
          <MessageList sources texts={verdict.messages} />
          <QueryTrace result={result} completeness={result.completeness} />
        </>
      )}
    </div>
  );
}

/** Elapsed time of a running query, after the first second. */
function ElapsedTime({ since }: { since: number }) {
  const [now, setNow] = useState(since);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 500);
    return () => clearInterval(timer);
  }, []);
  const seconds = Math.floor((now - since) / 1_000);
  return seconds > 0 ? <span>{seconds} s</span> : null;
}

/** A complete result may come from fewer endpoints, if one took the place of another with the same data. */
const respondedText = ({ complete, answered, expected }: Completeness): string =>
  complete && answered < expected
    ? `${answered} endpoints responded`
    : `${answered} of ${expected} endpoints responded`;

function Facts({ result: { completeness, series, sample, millis } }: { result: Result }) {
  const sum = (key: "samples" | "bytesProcessed") =>
    completeness?.endpoints.reduce((total, endpoint) => total + endpoint[key], 0) ?? 0;
  return (
    <>
      {!sample && <span>{series.length.toLocaleString("en")} series</span>}
      <span>{took(millis)}</span>
      {completeness && completeness.expected > 0 && <span class={classes.optional}>{respondedText(completeness)}</span>}
      {completeness && (
        <span class={`dim ${classes.optional}`}>
          {short(sum("samples"))} samples, {bytes(sum("bytesProcessed"))}
        </span>
      )}
    </>
  );
}
