/** Reads and changes PromQL expressions with the parser of the editor. */

import { parser } from "@prometheus-io/lezer-promql";
import { labelMatcher, metricSelector } from "../common/promql";
import { parseDuration } from "../common/time";

type Node = ReturnType<typeof parser.parse>["topNode"];

const parse = (expr: string): Node => parser.parse(expr).topNode;

function childrenOf(node: Node): Node[] {
  const children: Node[] = [];
  for (let child = node.firstChild; child; child = child.nextSibling) children.push(child);
  return children;
}

/** Returns all nodes of a type below a node. */
function find(node: Node, name: string): Node[] {
  return [...(node.name === name ? [node] : []), ...childrenOf(node).flatMap((child) => find(child, name))];
}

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

export interface Matcher {
  label: string;
  op: string;
  value: string;
}

export interface Selector {
  metric: string;
  matchers: Matcher[];
  text: string;
}

const ESCAPES: Record<string, string> = { a: "\x07", b: "\b", f: "\f", n: "\n", r: "\r", t: "\t", v: "\v" };

/** Returns the value of a string literal, which has the escapes of Go. */
function unquoted(text: string): string {
  if (text.startsWith("`")) return text.slice(1, -1);
  return text
    .slice(1, -1)
    .replace(/((?:\\x\w\w|\\[0-7]{3})+)|\\(u\w{4}|U\w{8}|.)/g, (all, bytes?: string, code = "") => {
      if (bytes) {
        const values = bytes
          .split("\\")
          .slice(1)
          .map((byte) => Number(byte[0] === "x" ? `0${byte}` : `0o${byte}`));
        return new TextDecoder().decode(Uint8Array.from(values));
      }
      if (code.length === 1) return ESCAPES[code] ?? code;
      const point = Number(`0x${code.slice(1)}`);
      return point <= 0x10ffff ? String.fromCodePoint(point) : all;
    });
}

function selectorOf(node: Node, expr: string): Selector {
  const text = (one: Node | null | undefined) => (one ? expr.slice(one.from, one.to) : "");
  const labels = node.getChild("LabelMatchers");
  const matchers = (labels ? childrenOf(labels) : []).flatMap((matcher) => {
    const [label, op, value] = childrenOf(matcher);
    if (!op || !value) return [];
    const name = label?.name === "QuotedLabelName" ? unquoted(text(label)) : text(label);
    return [{ label: name, op: text(op), value: unquoted(text(value)) }];
  });
  const quoted = labels?.getChild("QuotedLabelName");
  const named = matchers.find((matcher) => matcher.label === "__name__" && matcher.op === "=");
  const metric = text(node.getChild("Identifier")) || (quoted ? unquoted(text(quoted)) : (named?.value ?? ""));
  return { metric, matchers: matchers.filter((matcher) => matcher !== named), text: text(node) };
}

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
function restricted({ metric, matchers }: Selector, matcher: Matcher): string {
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
export interface Part {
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

function partsOf(node: Node, expr: string, depth: number): Part[] {
  if (!PARTS.test(node.name)) return childrenOf(node).flatMap((child) => partsOf(child, expr, depth));
  const text = expr.slice(node.from, node.to);
  const part = { text, depth, countQuery: isRange(node) ? undefined : `count(${text})` };
  return [part, ...childrenOf(node).flatMap((child) => partsOf(child, expr, depth + 1))];
}

/** Returns the expression and its parts in depth-first order. */
export const treeOf = (expr: string): Part[] => partsOf(parse(expr), expr, 0);

/** Returns the name of an expression in a panel with several: A, B, C, … */
export const letterOf = (exprIndex: number): string => String.fromCharCode(65 + exprIndex);
