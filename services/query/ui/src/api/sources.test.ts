import { expect, test } from "vitest";
import { badgeText, nameOf, sourcesOf, splitMessages, summary, toneOf, verdictOf, withReplicas } from "./sources";

const missing = (labels: Record<string, string>, replicaAnswers: boolean, since = 0) => ({
  component: "sidecar",
  endpoint: "a:1",
  labels,
  since,
  problem: "connection refused",
  replicaAnswers,
});
const east = missing({ cluster: "east", replica: "b" }, true, 5);
const west = missing({ cluster: "west", replica: "a" }, false, 7);
const formatTime = (millis: number) => `t${millis}`;

test("a result is not called complete if a replica is down or a cluster is missing", () => {
  const complete = verdictOf({ complete: true, warnings: ["PromQL warning: x"], infos: [] });
  expect([complete.state, summary(complete, formatTime)]).toEqual(["complete", "Complete"]);
  const replica = verdictOf({ complete: false, warnings: ["PromQL warning: x"], infos: ["b is down"] }, [east]);
  expect([replica.state, summary(replica, formatTime)]).toEqual([
    "replica",
    "Cluster east, replica b is down since t5. Another replica answers for it",
  ]);
  const both = verdictOf({ complete: false, warnings: ["west is missing"], infos: ["b is down"] }, [east, west]);
  expect([both.state, summary(both, formatTime)]).toEqual(["missing", "Cluster west missing since t7"]);
  expect(both.missing[0]).toBe(west);
  expect(verdictOf({ complete: false, warnings: [], infos: [] }).state, "incomplete without a message").toBe("missing");
});

test("replicas that are down are a warning, and the header counts them", () => {
  const without = (...down: (typeof east)[]) => verdictOf({ complete: false, warnings: [], infos: ["x"] }, down);
  const two = without(east, { ...west, replicaAnswers: true });
  expect([badgeText(without(east)), toneOf(without(east))]).toEqual(["1 replica down", "warn"]);
  expect(badgeText(without(east, { ...east, endpoint: "b:1" })), "two addresses").toBe("1 replica down");
  expect(badgeText(two)).toBe("2 replicas down");
  expect(summary(two, formatTime)).toBe("2 replicas are down. Other replicas answer for them");
  expect(badgeText(without(east, west))).toBe("Data missing");
  expect(summary(without(), formatTime), "an info without a source").toBe("Data may be missing");
});

test("notifications tell the state of all sources", () => {
  const stateOf = (...notifications: { missing?: typeof east }[]) => {
    const data = notifications.map((one) => ({ text: "x", date: "", ...one }));
    const response = { data, warnings: [], infos: [], complete: true, millis: 1, text: "" };
    const { verdict, notifications: others } = sourcesOf({ response });
    return [verdict.state, others.length];
  };
  expect(stateOf()).toEqual(["complete", 0]);
  expect(stateOf({}, { missing: east })).toEqual(["replica", 1]);
  expect(stateOf({ missing: east }, { missing: west })).toEqual(["missing", 0]);
  expect(sourcesOf({ error: new Error("x") }).verdict.state).toBe("unknown");
});

test("annotations of the expression are separated from messages about missing data", () => {
  const response = { complete: false, warnings: ["PromQL warning: a", "b"], infos: ["PromQL info: c", "d"] };
  expect(splitMessages(response)).toEqual({
    missing: ["b"],
    replicas: ["d"],
    warnings: ["PromQL warning: a"],
    infos: ["PromQL info: c"],
  });
});

test("sources are named after their cluster, another label, or their address", () => {
  const name = (labels: Record<string, string>) => nameOf({ labels, endpoint: "a:1" });
  expect(name({ cluster: "west" })).toBe("Cluster west");
  expect(name({ replica: "a", region: "eu" })).toBe("Region eu");
  expect(name({ replica: "a" })).toBe("Endpoint a:1");
});

test("a cluster is called missing only if all of its replicas are", () => {
  const [a, b] = ["a", "b"].map((replica) => missing({ cluster: "east", replica }, false)) as [
    typeof east,
    typeof east,
  ];
  const endpoints = [{ inUse: true, component: "query", labelSets: [a.labels, b.labels] }];
  const text = (...down: (typeof east)[]) =>
    summary({ state: "missing", missing: withReplicas(down, endpoints), messages: [] }, formatTime);
  expect(text(a)).toBe("Cluster east, replica a missing since t0");
  expect(text(a, b)).toBe("Cluster east missing since t0");
  expect(text({ ...a, component: "store" })).toBe("Store of cluster east missing since t0");
});
