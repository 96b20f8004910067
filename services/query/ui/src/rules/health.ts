/** The outcome of the last evaluation of rules. */
import type { Rule } from "./types";

/** The beginning of `lastError` if the ruler lacked data. The messages about the sources follow. */
const INCOMPLETE = "incomplete data: ";

export interface Trouble {
  /** `aborted`: the result was not used. `partial`: it was used although data were missing. */
  kind: "aborted" | "partial" | "failed";
  messages: string[];
}

export function troubleOf({
  health,
  lastError = "",
  missing,
}: Pick<Rule, "health" | "lastError" | "missing">): Trouble | undefined {
  const messages = missing ?? (lastError.startsWith(INCOMPLETE) ? lastError.slice(INCOMPLETE.length).split("; ") : []);
  if (messages.length) return { kind: health === "err" ? "aborted" : "partial", messages };
  return lastError ? { kind: "failed", messages: [lastError] } : undefined;
}
