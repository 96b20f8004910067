import type { Labels } from "../api/types";

export type State = "firing" | "pending" | "inactive" | "unknown";

export interface Alert {
  labels: Labels;
  annotations: Labels;
  state: State;
  activeAt: string;
  value: string;
}

interface Common {
  name: string;
  query: string;
  labels: Labels;
  health: string;
  lastError?: string;
  /** The messages about missing data. Only the ruler itself has this field. */
  missing?: string[];
  evaluationTime: number;
  lastEvaluation: string;
}

export interface AlertingRule extends Common {
  type: "alerting";
  state: State;
  duration: number;
  keepFiringFor: number;
  annotations: Labels;
  alerts: Alert[];
}

export interface RecordingRule extends Common {
  type: "recording";
}

export type Rule = AlertingRule | RecordingRule;

export interface RuleGroup {
  name: string;
  file: string;
  interval: number;
  evaluationTime: number;
  lastEvaluation: string;
  /** The member that evaluates the group. Only the ruler itself has this field. */
  member?: string;
  rules: Rule[];
}
