/** Decides whether data are missing and names what is missing, for query results, pages and the header. */

import { useEffect, useMemo, useState } from "preact/hooks";
import { isQuery } from "../app/service";
import type { ApiResponse } from "./client";
import type { Endpoint, Endpoints, Labels, MissingData, Notification } from "./types";
import { type ApiState, useApi } from "./useApi";

/** `replica`: a replica is down, but another one has its data. `none`: the service has no endpoints. */
export type State = "none" | "complete" | "replica" | "missing" | "unknown";

export interface Verdict {
  state: State;
  /** The most important first. */
  missing: MissingData[];
  /** Messages of the server about missing data. */
  messages: string[];
}

type Messages = Pick<ApiResponse<unknown>, "warnings" | "infos" | "complete">;

/** Separates messages about missing data from annotations of the expression, which begin with `PromQL`. */
export function splitMessages({ warnings, infos, complete }: Messages) {
  const isAnnotation = (text: string) => complete || text.startsWith("PromQL ");
  return {
    /** Data that no endpoint returned. */
    missing: warnings.filter((text) => !isAnnotation(text)),
    /** Endpoints that failed while a replica returned the same data. */
    replicas: infos.filter((text) => !isAnnotation(text)),
    warnings: warnings.filter(isAnnotation),
    infos: infos.filter(isAnnotation),
  };
}

const byImportance = (a: MissingData, b: MissingData): number =>
  Number(a.replicaAnswers) - Number(b.replicaAnswers) || a.since - b.since;

/** Returns the verdict for a response; `lacks` is the list in its `completeness`. */
export function verdictOf(response: Messages, lacks: MissingData[] = []): Verdict {
  const { missing, replicas } = splitMessages(response);
  // An incomplete response without any message is treated as missing data, not as a replica that is down.
  const hasReplicas = !missing.length && replicas.length > 0 && lacks.every((one) => one.replicaAnswers);
  const state = response.complete ? "complete" : hasReplicas ? "replica" : "missing";
  return { state, missing: lacks.toSorted(byImportance), messages: [...missing, ...replicas] };
}

/** Whether a response may lack something that exists. A page must then not say that it does not exist. */
export const lacksData = (response?: Messages): boolean => !response || verdictOf(response).state === "missing";

const isReplica = (label: string): boolean => label.toLowerCase().includes("replica");

/** Notes for each missing source whether another replica is up. Stores do not count: they announce replicas that are long gone. */
export function withReplicas(
  missing: MissingData[],
  endpoints: Pick<Endpoint, "inUse" | "component" | "labelSets">[],
  down = missing,
): MissingData[] {
  if (!missing.length) return missing;
  const keyOf = (labels: Labels) => JSON.stringify(Object.entries(labels).sort());
  const groupOf = (labels: Labels) =>
    JSON.stringify(
      Object.entries(labels)
        .filter(([label]) => !isReplica(label))
        .sort(),
    );
  const absent = new Set(down.map((one) => keyOf(one.labels)));
  const announced = endpoints.filter((one) => one.inUse && one.component !== "store").flatMap((one) => one.labelSets);
  const up = new Set(
    announced.filter((labels) => Object.keys(labels).some(isReplica) && !absent.has(keyOf(labels))).map(groupOf),
  );
  return missing.map((one) => ({ ...one, hasReplica: up.has(groupOf(one.labels)) }));
}

/** Returns a short name for a source, such as `Cluster west`. */
export function nameOf(
  { labels, endpoint, component, hasReplica }: Pick<MissingData, "labels" | "endpoint"> & Partial<MissingData>,
  withReplica = false,
): string {
  const all = Object.entries(labels);
  const [label, value] = all.find(([label]) => label === "cluster") ?? all.find(([label]) => !isReplica(label)) ?? [];
  const name = label ? `${label[0]?.toUpperCase()}${label.slice(1)} ${value}` : `Endpoint ${endpoint}`;
  if (label && component === "store") return `Store of ${label} ${value}`;
  const replica = (withReplica || hasReplica) && all.find(([label]) => isReplica(label));
  return replica ? `${name}, replica ${replica[1]}` : name;
}

/** Returns the sources that cause the state, and their distinct names. */
function causesOf({ state, missing }: Verdict) {
  const isDown = state === "replica";
  const sources = missing.filter((one) => one.replicaAnswers === isDown);
  return { sources, names: [...new Set(sources.map((one) => nameOf(one, isDown)))] };
}

/** Returns the verdict in so few words that it fits into the header, such as `1 replica down`. */
export function badgeText(verdict: Verdict): string {
  const { state } = verdict;
  if (state === "complete") return "All sources up";
  if (state === "none") return "No endpoints";
  if (state === "unknown") return "State unknown";
  if (state === "missing") return "Data missing";
  const count = causesOf(verdict).names.length;
  return count > 1 ? `${count} replicas down` : "1 replica down";
}

/** Returns the colour of a note about the verdict. A replica that is down may have data that the others lack. */
export const toneOf = ({ state }: Verdict): "warn" | "info" =>
  state === "missing" || state === "replica" ? "warn" : "info";

/** Returns the verdict as one line, such as `Cluster west missing since 07:19`. */
export function summary(verdict: Verdict, formatTime: (millis: number) => string): string {
  const { state } = verdict;
  if (state === "complete") return "Complete";
  if (state === "none") return "No endpoints";
  if (state === "unknown") return "Completeness unknown";
  const { sources, names } = causesOf(verdict);
  const since = sources.length ? ` since ${formatTime(Math.min(...sources.map((one) => one.since)))}` : "";
  if (state === "replica") {
    // An info that names no source can have other causes, such as a late sender.
    if (!names.length) return "Data may be missing";
    // The server does not tell which replica answers.
    return names.length > 1
      ? `${names.length} replicas are down. Other replicas answer for them`
      : `${names[0]} is down${since}. Another replica answers for it`;
  }
  if (!names.length) return "Data missing";
  return names.length > 2 ? `${names.length} sources missing${since}` : `${names.join(" and ")} missing${since}`;
}

/** Returns the reason in an operator's words, where the server reports a protocol error. */
function reasonOf({ component, problem }: MissingData): string {
  if (component === "sidecar" && /NOT_SERVING|Prometheus/.test(problem)) return "its Prometheus does not respond";
  if (/NOT_SERVING/.test(problem)) return "it reports that it is not ready";
  if (/no longer listed|DNS lists none/.test(problem)) return "DNS no longer lists it";
  if (/refused|unreachable|timed out|deadline|broken pipe|reset/i.test(problem)) {
    return `it does not respond (${problem})`;
  }
  return problem;
}

function nextStep({ component, endpoint }: MissingData): string {
  if (component === "sidecar") return `Check the sidecar at ${endpoint} and the Prometheus next to it.`;
  if (component === "store") return `Check the store at ${endpoint} and its access to the bucket.`;
  return `Check ${component || "the endpoint"} at ${endpoint}.`;
}

/** Returns what is missing, why, and what to check first. */
export const explain = (missing: MissingData): string =>
  `${nameOf(missing, true)}: ${reasonOf(missing)}. ${nextStep(missing)}`;

/** How often the notifications are requested, in ms. */
const INTERVAL = 10_000;

/** Other services than the query service have no such API. */
const [NOTIFICATIONS, ENDPOINTS] = isQuery ? ["notifications", "endpoints"] : [];

export interface Sources {
  verdict: Verdict;
  /** Problems that do not make data missing, such as a file of endpoints that cannot be read. */
  notifications: Notification[];
}

/** Derives the state of all sources from the notifications of the server, which sends no request to the sources for them. */
export function sourcesOf({ response, error }: ApiState<Notification[]>): Sources {
  if (error || !response) {
    return {
      verdict: { state: "unknown", missing: [], messages: error ? [error.message] : [] },
      notifications: [],
    };
  }
  const missing = response.data.flatMap((notification) => notification.missing ?? []).toSorted(byImportance);
  const state = !missing.length ? "complete" : missing.every((one) => one.replicaAnswers) ? "replica" : "missing";
  return {
    verdict: { state, missing, messages: [] },
    notifications: response.data.filter((notification) => !notification.missing),
  };
}

/** Returns the state of all sources, and a function that adds what is known about replicas to the missing data of a response. */
export function useSources(): Sources & { describe: (missing: MissingData[]) => MissingData[] } {
  const { verdict, notifications } = sourcesOf(useApi<Notification[]>(NOTIFICATIONS, {}, INTERVAL));
  // The list of endpoints can be long. It is refreshed rarely while all is well.
  const [isWell, setWell] = useState(false);
  const endpoints = useApi<Endpoints>(ENDPOINTS, {}, isWell ? 30 * INTERVAL : INTERVAL).response?.data.endpoints;
  const state = verdict.state !== "complete" || endpoints?.length ? verdict.state : endpoints ? "none" : "unknown";
  useEffect(() => setWell(state === "complete"), [state]);
  const describe = (missing: MissingData[]) => withReplicas(missing, endpoints ?? [], [...missing, ...verdict.missing]);
  return { verdict: { ...verdict, state, missing: describe(verdict.missing) }, notifications, describe };
}

/** Whether the series of some endpoint have an external label with this value. */
export type IsExternal = (label: string, value: string) => boolean;

/** Returns undefined while the endpoints are being loaded. The labels of a ruler are not on the series that its rules read. */
export function useIsExternal(): IsExternal | undefined {
  const { response, error } = useApi<Endpoints>(ENDPOINTS);
  return useMemo(() => {
    const sets =
      response?.data.endpoints.filter((one) => one.component !== "rule").flatMap((one) => one.labelSets) ?? [];
    const pairs = new Set(sets.flatMap((labels) => Object.entries(labels).map((pair) => JSON.stringify(pair))));
    const isLoading = isQuery && !response && !error;
    return isLoading ? undefined : (label, value) => pairs.has(JSON.stringify([label, value]));
  }, [response, error]);
}
