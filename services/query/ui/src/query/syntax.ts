/** Parses PromQL with the parser of the editor. */
import { parser } from "@prometheus-io/lezer-promql";

export type Node = ReturnType<typeof parser.parse>["topNode"];

export const parse = (expr: string): Node => parser.parse(expr).topNode;

export function childrenOf(node: Node): Node[] {
  const children: Node[] = [];
  for (let child = node.firstChild; child; child = child.nextSibling) children.push(child);
  return children;
}

/** Returns all nodes of a type below a node. */
export function find(node: Node, name: string): Node[] {
  return [...(node.name === name ? [node] : []), ...childrenOf(node).flatMap((child) => find(child, name))];
}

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
    .replace(/((?:\\x\w\w|\\[0-7]{3})+)|\\(u\w{4}|U\w{8}|.)/g, (all, bytes?: string, code: string = "") => {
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

export function selectorOf(node: Node, expr: string): Selector {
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

/** Positions in the text of an expression. */
export interface Span {
  from: number;
  to: number;
}

/** A clause such as `by (a, b)`. Its span is that of the list in brackets. */
export interface LabelList extends Span {
  keyword: string;
  labels: string[];
}

/** An expression without the brackets around it. Its text includes modifiers such as `offset`. */
export interface Expr extends Span {
  kind: "selector" | "number" | "string" | "range" | "call" | "aggregation" | "binary" | "unary" | "invalid";
  /** The function or operator, or the value of a string. */
  name: string;
  text: string;
  args: Expr[];
  selector?: Selector & Span;
  /** `by`, `without`, `on` or `ignoring`. */
  grouping?: LabelList;
  /** `group_left` or `group_right`. */
  join?: LabelList;
  isBool?: boolean;
  hasFill?: boolean;
}

const KINDS: Record<string, Expr["kind"]> = {
  VectorSelector: "selector",
  NumberDurationLiteral: "number",
  StringLiteral: "string",
  MatrixSelector: "range",
  SubqueryExpr: "range",
  FunctionCall: "call",
  AggregateExpr: "aggregation",
  BinaryExpr: "binary",
  UnaryExpr: "unary",
};
const WRAPPERS = /^(PromQL|(Paren|Offset|StepInvariant|Anchored|Smoothed)Expr)$/;
const isExpr = (node: Node): boolean => node.name in KINDS || WRAPPERS.test(node.name);
const partsOf = (node?: Node | null): Node[] =>
  node ? childrenOf(node).filter((one) => one.name !== "LineComment") : [];

function listOf(source: string, keyword?: Node, list?: Node): LabelList | undefined {
  if (!keyword) return undefined;
  const labels = partsOf(list).map(({ name, from, to }) =>
    name === "LabelName" ? source.slice(from, to) : unquoted(source.slice(from, to)),
  );
  return {
    keyword: source.slice(keyword.from, keyword.to).toLowerCase(),
    labels,
    from: list?.from ?? keyword.to,
    to: list?.to ?? keyword.to,
  };
}

/** `to` is the end of the modifiers after the node. The parser attaches those of `a / b offset 1d` to the whole division. */
function convert(node: Node, source: string, to = node.to): Expr {
  const parts = partsOf(node);
  const operands = partsOf(node.getChild("FunctionCallBody") ?? node).filter(isExpr);
  if (WRAPPERS.test(node.name) && operands[0])
    return convert(operands[0], source, /^P/.test(node.name) ? undefined : to);
  const kind = KINDS[node.name] ?? "invalid";
  const text = source.slice(node.from, to);
  const name = parts[kind === "binary" ? 1 : 0];
  const clause = partsOf(node.getChild("AggregateModifier") ?? node.getChild("MatchingModifierClause"));
  return {
    kind,
    name: kind === "string" ? unquoted(text) : source.slice(name?.from, name?.to).toLowerCase(),
    text,
    from: node.from,
    to,
    args: operands.map((one) => convert(one, source, one.to === node.to ? to : undefined)),
    selector: kind === "selector" ? { ...selectorOf(node, source), from: node.from, to: node.to } : undefined,
    grouping: listOf(source, clause[0], clause[1]),
    join: listOf(source, clause[2], clause[3]),
    isBool: node.getChild("BoolModifier") !== null,
    hasFill: node.getChild("FillModifier") !== null,
  };
}

export const exprOf = (source: string): Expr => convert(parse(source), source);

/** Returns an expression and all expressions in it. */
export const flatten = (expr: Expr): Expr[] => [expr, ...expr.args.flatMap(flatten)];

export const isComparison = ({ kind, name }: Expr): boolean => kind === "binary" && /^[<>=!]/.test(name);

export const isScalar = ({ kind, name, args }: Expr): boolean =>
  kind === "number" ||
  (kind === "call" && /^(scalar|time|pi)$/.test(name)) ||
  ((kind === "binary" || kind === "unary") && args.every(isScalar));

/** Whether an aggregation combines series. Others, such as `topk`, select some and keep their labels. */
export const isCombining = ({ kind, name }: Expr): boolean =>
  kind === "aggregation" && !/^(topk|bottomk|limit)/.test(name);

/** Whether a label is among those by which an operator groups or matches series. */
export const usesLabel = ({ kind, grouping }: Expr, label: string): boolean =>
  grouping ? /^(by|on)$/.test(grouping.keyword) === grouping.labels.includes(label) : kind === "binary";

/** Returns the value of an expression such as `14.4 * (1 - 0.999)`, or NaN if it is not constant. */
export function constantOf({ kind, name, text, args }: Expr): number {
  if (kind === "number") return Number(text.replaceAll("_", ""));
  const [a = NaN, b = NaN] = args.map(constantOf);
  if (kind === "unary") return name === "-" ? -a : a;
  return kind === "binary" ? ({ "+": a + b, "-": a - b, "*": a * b, "/": a / b, "^": a ** b }[name] ?? NaN) : NaN;
}

export interface Edit extends Span {
  text: string;
}

/** Replaces parts of a text that do not overlap. */
export const edited = (source: string, edits: Edit[]): string =>
  edits
    .toSorted((a, b) => b.from - a.from)
    .reduce((all, { from, to, text }) => all.slice(0, from) + text + all.slice(to), source);
