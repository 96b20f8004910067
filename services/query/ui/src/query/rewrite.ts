/** Changes of expressions that depend on how labels pass through their operators. */
import { labelName } from "../common/promql";
import { restricted } from "./expression";
import {
  constantOf,
  type Edit,
  edited,
  type Expr,
  exprOf,
  flatten,
  isCombining,
  isComparison,
  isScalar,
  type LabelList,
  type Matcher,
  usesLabel,
} from "./syntax";

/** Returns the selectors from which the result gets a label. */
function originsOf(expr: Expr, label: string): Expr[] {
  const { kind, name, args, join } = expr;
  if (kind === "selector") return [expr];
  const creates = kind === "call" && name.startsWith("label_") && args[1]?.name === label;
  if (isScalar(expr) || creates || (kind === "aggregation" && !usesLabel(expr, label))) return [];
  if (kind !== "binary" || usesLabel(expr, label)) return args.flatMap((arg) => originsOf(arg, label));
  const isRight = (join?.keyword === "group_right") !== Boolean(join?.labels.includes(label));
  const side = args[Number(isRight)];
  return side && name !== "or" ? originsOf(side, label) : [];
}

/** Restricts an expression to the results that match, without changing their values. The other side of a join may not have the label. */
export function narrowed(source: string, matcher: Matcher): string {
  const selectors = originsOf(exprOf(source), matcher.label).flatMap((one) => one.selector ?? []);
  return edited(
    source,
    selectors.map((one) => ({ ...one, text: restricted(one, matcher) })),
  );
}

const listed = (labels: string[]): string => `(${[...new Set(labels)].map(labelName).join(", ")})`;

/** Changes a clause so that its operator uses a label. */
const including = (list: LabelList, label: string): Edit => ({
  ...list,
  text: listed(/^(by|on)$/.test(list.keyword) ? [...list.labels, label] : list.labels.filter((one) => one !== label)),
});

/** Returns the edits that make the outermost aggregations group by a label, and let it pass through the inner ones. */
function groupingEdits(expr: Expr, label: string, isOutermost: boolean): Edit[] {
  const { args, grouping, join, from, name } = expr;
  if (isScalar(expr)) return [];
  // A join stays as it is. An aggregation around it does the grouping.
  if (join) return [];
  const inner = args.flatMap((arg) => groupingEdits(arg, label, isOutermost && !isCombining(expr)));
  if (expr.kind === "binary" && grouping?.labels.length && inner.length) return [...inner, including(grouping, label)];
  if (!isCombining(expr)) return inner;
  if (!grouping) return [...inner, { from, to: from + name.length, text: `${name} by ${listed([label])} ` }];
  if (!isOutermost) return [...inner, including(grouping, label)];
  // Quantiles need the bounds of the buckets.
  const hasBounds = usesLabel(expr, "le") && (grouping.keyword === "by" || expr.text.includes("_bucket"));
  const clause = expr.text.toLowerCase().lastIndexOf(grouping.keyword, grouping.from - from);
  return [
    ...inner,
    { from: from + clause, to: grouping.to, text: `by ${listed(hasBounds ? [label, "le"] : [label])}` },
  ];
}

/** Adds sums to the parts of an expression without an aggregation. Ratios and quantiles cannot be added up, but their operands can. */
function sumEdits(expr: Expr, labels: string[]): Edit[] {
  const { kind, name, args, grouping, join } = expr;
  if (isScalar(expr) || isCombining(expr)) return [];
  const hasAggregation = !join && flatten(expr).some(isCombining);
  const isArithmetic = kind === "binary" && "+-*/".includes(name) && !grouping && (name !== "*" || args.some(isScalar));
  if (kind === "call" && name === "histogram_quantile") return args.flatMap((arg) => sumEdits(arg, [...labels, "le"]));
  if (hasAggregation || isArithmetic)
    return args.filter((arg) => arg.kind !== "string").flatMap((arg) => sumEdits(arg, labels));
  return [{ ...expr, text: `sum by ${listed(labels)} (${expr.text})` }];
}

/** Changes an expression so that it has one result for each value of a label. */
export function groupedBy(source: string, label: string): string {
  if (!source.trim()) return source;
  const root = exprOf(source);
  return edited(source, [...groupingEdits(root, label, true), ...sumEdits(root, [label])]);
}

export interface Condition {
  exprs: string[];
  thresholds: number[];
}

function conditionsOf(expr: Expr): Condition[] {
  const { kind, name, args, text } = expr;
  const [first] = args;
  if (kind === "binary" && name === "or") return args.flatMap(conditionsOf);
  if (kind === "binary" && first && /^(and|unless)$/.test(name)) return conditionsOf(first);
  if (isComparison(expr) && !expr.isBool) {
    return args.flatMap((arg) =>
      Number.isFinite(constantOf(arg)) ? [{ exprs: [], thresholds: [constantOf(arg)] }] : conditionsOf(arg),
    );
  }
  // Sloth writes `max(ratio > limit)`.
  if (kind === "aggregation" && first && /^(max|min)$/.test(name) && isComparison(first)) {
    const around = (inner: string) => text.slice(0, first.from - expr.from) + inner + text.slice(first.to - expr.from);
    if (first.args.some((arg) => Number.isFinite(constantOf(arg))))
      return conditionsOf(first).map((one) => ({ ...one, exprs: one.exprs.map(around) }));
  }
  return [{ exprs: [text], thresholds: [] }];
}

/** Separates the values that an alerting rule watches from their thresholds. A comparison would hide all values before the alert. */
export function conditionOf(source: string): Condition {
  const all = conditionsOf(exprOf(source));
  return {
    exprs: [...new Set(all.flatMap((one) => one.exprs))],
    thresholds: [...new Set(all.flatMap((one) => one.thresholds.map((value) => Number(value.toPrecision(12)))))],
  };
}
