/** Splits the expression of an alert into its conditions and the values that they compare. */
import type { Labels, Series } from "../api/types";
import { type Expr, exprOf, flatten, constantOf, isComparison } from "../query/syntax";

/** Each part costs a query for each time. */
const MAX_PARTS = 24;

export interface Reason {
  query: string;
  depth: number;
  /** Whether the part filters series. It holds if it has a result. */
  isCondition: boolean;
}

const isFilter = (expr: Expr): boolean =>
  (isComparison(expr) && !expr.isBool) || (expr.kind === "binary" && /^(and|unless)$/.test(expr.name));

const isCondition = (expr: Expr): boolean =>
  isFilter(expr) || (expr.kind === "binary" && expr.name === "or" && expr.args.every(isCondition));

function partsOf(expr: Expr, depth: number): Reason[] {
  if (!/^(selector|call|aggregation|binary|unary)$/.test(expr.kind) || !Number.isNaN(constantOf(expr))) return [];
  const part = { query: expr.text, depth, isCondition: isCondition(expr) };
  // The operands of an aggregation or function are many series, so they only matter if they have a condition.
  const opens = expr.kind === "binary" || flatten(expr).some(isFilter);
  return [part, ...(opens ? expr.args.flatMap((arg) => partsOf(arg, depth + 1)) : [])];
}

/** Returns the parts in depth-first order. The deepest ones are left out if there are too many. */
export function reasonsOf(query: string): Reason[] {
  let parts = partsOf(exprOf(query), 0);
  while (parts.length > MAX_PARTS) {
    const deepest = Math.max(...parts.map((part) => part.depth));
    parts = parts.filter((part) => part.depth < deepest);
  }
  return parts;
}

/** Returns the series that agree with an alert in all labels that both have. */
export const seriesOfAlert = (series: Series[], labels: Labels): Series[] =>
  series.filter(({ metric }) => Object.entries(labels).every(([name, value]) => (metric[name] ?? value) === value));
