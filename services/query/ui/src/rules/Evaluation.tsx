import { Badge, Note } from "../common/controls";
import { ago, took } from "../common/format";
import { MessageList } from "../common/Messages";
import { troubleOf } from "./health";
import type { Rule } from "./types";

/** Says when a rule or group was last evaluated, and how long that took. */
export function lastEvaluation({
  lastEvaluation,
  evaluationTime,
}: Pick<Rule, "lastEvaluation" | "evaluationTime">): string {
  const last = Date.parse(lastEvaluation);
  return last > 0
    ? `evaluated ${ago(Date.now() - last)} ago, took ${took(evaluationTime * 1_000)}`
    : "not evaluated yet";
}

/** Shows that some of these rules have failed or lack data. */
export function TroubleBadges({ rules }: { rules: Rule[] }) {
  const kinds = rules.map((rule) => troubleOf(rule)?.kind);
  return (
    <>
      {kinds.includes("failed") && <Badge tone="bad">evaluation failed</Badge>}
      {(kinds.includes("aborted") || kinds.includes("partial")) && <Badge tone="warn">data missing</Badge>}
    </>
  );
}

/** Shows why the last evaluation of a rule has failed, or what was missing. */
export function TroubleNote({ rule }: { rule: Rule }) {
  const trouble = troubleOf(rule);
  if (!trouble) return null;
  const titles = {
    failed: "The last evaluation failed",
    aborted: `Data were missing, so ${rule.type === "alerting" ? "the alerts keep their state" : "nothing was recorded"}`,
    partial: "Data were missing, and the rule was evaluated with the other data",
  };
  return (
    <Note tone={trouble.kind === "failed" ? "bad" : "warn"}>
      <b>{titles[trouble.kind]}</b>
      <MessageList texts={trouble.messages} />
    </Note>
  );
}
