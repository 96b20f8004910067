import { useState } from "preact/hooks";
import { ApiError } from "../api/client";
import { isQuery } from "../app/service";
import { pathFor } from "../health/findings";
import { Note, type Tone } from "./controls";
import { Link } from "./Link";

/** Number of messages that are visible at first. */
const VISIBLE = 3;

/** The first messages, with a button that shows the others. If they are about `sources`, each one links to its finding. */
export function MessageList({ texts, sources }: { texts: string[]; sources?: boolean }) {
  const [all, setAll] = useState(false);
  return (
    <>
      {(all ? texts : texts.slice(0, VISIBLE)).map((text) => (
        <p key={text} class="break">
          {text} {sources && isQuery && <Link to={pathFor(text)}>Diagnose</Link>}
        </p>
      ))}
      {texts.length > VISIBLE && (
        <button type="button" class="quiet small" onClick={() => setAll(!all)}>
          {all ? "Show less" : `Show ${texts.length - VISIBLE} more`}
        </button>
      )}
    </>
  );
}

/** Highlighted messages, or nothing if there are none. */
export function Messages({ texts, tone }: { texts: string[]; tone: Tone }) {
  if (!texts.length) return null;
  return (
    <Note tone={tone}>
      <MessageList texts={texts} />
    </Note>
  );
}

const TITLES: Record<string, string> = {
  bad_data: "The expression is not valid",
  execution: "The query failed",
  timeout: "The query took too long",
  canceled: "The query was cancelled",
  unavailable: "Some data are not available",
  offline: "Offline",
  connection: "No connection",
  not_found: "Not found",
};

/** Returns a short text that says what an error means. */
export const titleOf = (error: Error): string =>
  (error instanceof ApiError && TITLES[error.kind]) || "The request failed";

export const Problem = ({ error, title }: { error: Error; title?: string }) => (
  <Note tone="bad">
    <b>{title ?? titleOf(error)}</b>
    <div style={{ whiteSpace: "pre-wrap" }}>{error.message}</div>
  </Note>
);
