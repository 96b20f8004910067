/** Repeats the vector matching of a binary operator, to show why series have no partner. */
import type { Labels } from "../api/types";
import { groupBy } from "../common/groupBy";
import { labelName } from "../common/promql";
import { type Expr, exprOf, flatten, isScalar, usesLabel } from "./syntax";

/** Returns the operators that have series on both sides. */
export const joinsOf = (source: string): Expr[] =>
  flatten(exprOf(source)).filter(({ kind, args }) => kind === "binary" && args.length === 2 && !args.some(isScalar));

/** The series that agree in the labels by which the operator matches. */
export interface MatchGroup {
  labels: Labels;
  left: Labels[];
  right: Labels[];
  /** `ambiguous`: a side that must have one series has several, so that the query fails. */
  state: "ambiguous" | "unmatched" | "matched";
}

const ORDER = ["ambiguous", "unmatched", "matched"];

/** Returns the groups, those with a problem first. */
export function matchGroups(expr: Expr, left: Labels[], right: Labels[]): MatchGroup[] {
  const isUsed = (label: string) => usesLabel(expr, label) && (label !== "__name__" || expr.grouping?.keyword === "on");
  const keyOf = (labels: Labels) =>
    JSON.stringify(
      Object.entries(labels)
        .filter(([label]) => isUsed(label))
        .sort(),
    );
  const [lefts, rights] = [groupBy(left, keyOf), groupBy(right, keyOf)];
  const groups = [...new Set([...lefts.keys(), ...rights.keys()])].map((key): MatchGroup => {
    const [left, right] = [lefts.get(key) ?? [], rights.get(key) ?? []];
    const [many, one] = expr.join?.keyword === "group_right" ? [right, left] : [left, right];
    const hasTooMany = one.length > 1 || (one.length > 0 && many.length > 1 && !expr.join);
    const isAmbiguous = hasTooMany && lefts.size > 0 && rights.size > 0 && !/^(and|or|unless)$/.test(expr.name);
    return {
      labels: Object.fromEntries(JSON.parse(key) as [string, string][]),
      left,
      right,
      state: isAmbiguous ? "ambiguous" : left.length && right.length ? "matched" : "unmatched",
    };
  });
  return groups.sort((a, b) => ORDER.indexOf(a.state) - ORDER.indexOf(b.state));
}

/** Returns the labels that do not have the same value in all sets. */
export const differingLabels = (all: Labels[]): string[] =>
  [...new Set(all.flatMap(Object.keys))].filter((label) => all.some((one) => one[label] !== all[0]?.[label]));

/** Returns the labels that keep a group without a partner apart from the most similar series of the other side, with the values there. */
export function obstacles(group: MatchGroup, all: MatchGroup[]): Labels | undefined {
  let best: [string, string][] | undefined;
  for (const other of all) {
    if (!(group.left.length ? other.right : other.left).length) continue;
    const labels = differingLabels([group.labels, other.labels]);
    if (!best || labels.length < best.length) best = labels.map((label) => [label, other.labels[label] ?? ""]);
    if (best.length === 1) break;
  }
  return best && Object.fromEntries(best);
}

/** Returns a modifier with which series match, if none does without one. */
export function suggestedModifier(expr: Expr, groups: MatchGroup[]): string | undefined {
  if (expr.grouping || !groups[0] || groups.some((group) => group.state !== "unmatched")) return undefined;
  const ignoring = `ignoring (${Object.keys(obstacles(groups[0], groups) ?? {})
    .map(labelName)
    .join(", ")})`;
  const [left, right] = [groups.flatMap((group) => group.left), groups.flatMap((group) => group.right)];
  return [ignoring, `${ignoring} group_left ()`, `${ignoring} group_right ()`].find((modifier) => {
    const states = matchGroups(exprOf(`a ${expr.name} ${modifier} b`), left, right).map((group) => group.state);
    return states.includes("matched") && !states.includes("ambiguous");
  });
}
