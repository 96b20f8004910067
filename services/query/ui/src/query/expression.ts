/** Reads and changes PromQL expressions. */

import { labelMatcher, metricSelector } from "../common/promql";
import { parseDuration } from "../common/time";
import { childrenOf, find, type Matcher, type Node, parse, type Selector, selectorOf } from "./syntax";

export interface Range {
  text: string;
  millis: number;
}

function ranges(node: Node, expr: string): Range[] {
  // A subquery reads data for its own range, whatever the ranges inside it are.
  if (node.name === "MatrixSelector" || node.name === "SubqueryExpr") {
    const length = node.getChild("DurationExpr");
    const text = length ? expr.slice(length.from, length.to) : "";
    const millis = Number(text) ? Number(text) * 1_000 : parseDuration(text);
    return millis ? [{ text, millis }] : [];
  }
  return childrenOf(node).flatMap((child) => ranges(child, expr));
}

/** Returns the shortest range in an expression, such as `[5m]`. */
export const shortestRange = (expr: string): Range | undefined =>
  ranges(parse(expr), expr).toSorted((a, b) => a.millis - b.millis)[0];

/** Returns all selectors of an expression. */
export const selectorsOf = (expr: string): Selector[] =>
  find(parse(expr), "VectorSelector").map((node) => selectorOf(node, expr));

/** Returns the text of a selector. */
function written({ metric, matchers }: Omit<Selector, "text">): string {
  const texts = matchers.map(({ label, op, value }) => labelMatcher(label, value, op));
  // A name before the braces excludes other matchers for the name.
  return metric && matchers.some(({ label }) => label === "__name__")
    ? metricSelector("", [labelMatcher("__name__", metric), ...texts])
    : metricSelector(metric, texts);
}

/** Replaces each selector by the text that `change` returns. */
function withSelectors(expr: string, change: (selector: Selector) => string): string {
  return find(parse(expr), "VectorSelector").reduceRight(
    (text, node) => text.slice(0, node.from) + change(selectorOf(node, expr)) + text.slice(node.to),
    expr,
  );
}

/** Adds a matcher to a selector. With `=`, it replaces other matchers of the same label. */
export function restricted({ metric, matchers }: Selector, matcher: Matcher): string {
  const { label, op, value } = matcher;
  const kept = matchers.filter((one) => one.label !== label || (op !== "=" && (one.op !== op || one.value !== value)));
  const isName = label === "__name__" && op === "=" && (!metric || metric === value);
  return written(isName ? { metric: value, matchers: kept } : { metric, matchers: [...kept, matcher] });
}

/** Adds a matcher to every selector. */
export const withMatcher = (expr: string, matcher: Matcher): string =>
  withSelectors(expr, (selector) => restricted(selector, matcher));

/** Replaces the name of a metric in all selectors. */
export const withMetric = (expr: string, from: string, to: string): string =>
  withSelectors(expr, (selector) => (selector.metric === from ? written({ ...selector, metric: to }) : selector.text));

/** Replaces all ranges with the text `from`. */
export function withRange(expr: string, from: string, to: string): string {
  let result = expr;
  for (const node of find(parse(expr), "DurationExpr").reverse()) {
    if (expr.slice(node.from, node.to) === from) result = result.slice(0, node.from) + to + result.slice(node.to);
  }
  return result;
}

/** A part of an expression that is itself a valid expression. */
export interface Subexpression {
  text: string;
  depth: number;
  /** A query for the number of its series. Undefined for range vectors. */
  countQuery?: string;
}

const PARTS =
  /^(AggregateExpr|BinaryExpr|FunctionCall|OffsetExpr|AnchoredExpr|SmoothedExpr|StepInvariantExpr|SubqueryExpr|MatrixSelector|UnaryExpr|VectorSelector)$/;

const isRange = (node: Node): boolean =>
  /^(MatrixSelector|SubqueryExpr)$/.test(node.name) ||
  (/^(OffsetExpr|StepInvariantExpr|AnchoredExpr|SmoothedExpr)$/.test(node.name) && childrenOf(node).some(isRange));

function partsOf(node: Node, expr: string, depth: number): Subexpression[] {
  if (!PARTS.test(node.name)) return childrenOf(node).flatMap((child) => partsOf(child, expr, depth));
  const text = expr.slice(node.from, node.to);
  const part = { text, depth, countQuery: isRange(node) ? undefined : `count(${text})` };
  return [part, ...childrenOf(node).flatMap((child) => partsOf(child, expr, depth + 1))];
}

/** Returns the expression and its parts in depth-first order. */
export const treeOf = (expr: string): Subexpression[] => partsOf(parse(expr), expr, 0);

/** Returns the name of an expression in a panel with several: A, B, C, … */
export const letterOf = (exprIndex: number): string => String.fromCharCode(65 + exprIndex);
