/** Derives the unit of a result from the names of its metrics, and formats values with it. */
import { value } from "../common/format";
import { constantOf, type Expr, exprOf, flatten, isComparison, isScalar } from "./syntax";
import { type Unit, UNITS } from "./url";

/** Quantities without a symbol are known too, because the quotient of two equal ones is a ratio. */
type Quantity = Unit | "events" | "events/s" | "series" | "time";

function quantityOfName(name: string): Quantity {
  if (/(^|[_:.])ratio(_rate\w+)?$|:burnrate\d\w+$/.test(name)) return "ratio";
  if (/_(count|bucket)$/.test(name)) return "events";
  if (/(timestamp|(start|boot|end|^node)_time)_seconds$/.test(name)) return "time";
  const [, unit] = /[_.](seconds|bytes|percent)(_total|_sum)?$/.exec(name) ?? [];
  return (unit as Unit | undefined) ?? (name.endsWith("_total") ? "events" : "none");
}

const PER_SECOND: Partial<Record<Quantity, Quantity>> = { bytes: "bytes/s", events: "events/s" };
/** Functions and aggregations whose result has the unit of their input. */
const KEEPING =
  /^((sum|avg|min|max|last|first|quantile|stddev|mad)(_over_time)?|topk|bottomk|limit\w+|abs|ceil|floor|round|clamp\w*|x?increase|[ix]?delta|predict_linear|sort\w*|label_\w+|histogram_sum|scalar)$/;

const metricsOf = (expr: Expr): string[] => flatten(expr).flatMap((one) => one.selector?.metric ?? []);

function quantityOfBinary(expr: Expr, left: Expr, right: Expr): Quantity {
  const [a, b] = [quantityOf(left), quantityOf(right)];
  const isConstant = (one: Expr) => flatten(one).every((part) => part.kind !== "selector" && part.name !== "time");
  if (expr.isBool) return "none";
  if (isComparison(expr) || /^(and|unless)$/.test(expr.name)) return isScalar(left) ? b : a;
  if (expr.name === "-" && a === "time" && b === "time") return "seconds";
  if (/^(\+|-|or)$/.test(expr.name)) return isConstant(left) ? b : isConstant(right) || a === b ? a : "none";
  // Other factors often convert to another unit, such as bits or hours.
  if (expr.name === "*")
    return (a === "ratio" && constantOf(right) === 100) || (b === "ratio" && constantOf(left) === 100)
      ? "percent"
      : "none";
  if (expr.name !== "/") return "none";
  // `100 * a / b`
  const [factor, rest] = left.args;
  if (left.name === "*" && factor && rest && constantOf(factor) === 100)
    return quantityOfBinary(expr, rest, right) === "ratio" ? "percent" : "none";
  const [[above = ""], [below]] = [metricsOf(left), metricsOf(right)];
  const shapeOf = (one: Expr) =>
    flatten(one)
      .map((part) => (part.kind === "call" || part.kind === "aggregation" ? part.name : part.kind))
      .join();
  const isAlike = shapeOf(left) === shapeOf(right);
  if (above.endsWith("_sum") && below === above.replace(/_sum$/, "_count"))
    return isAlike ? quantityOfName(above) : "none";
  return a === b && (a !== "none" || (above === below && isAlike)) ? "ratio" : "none";
}

function quantityOf(expr: Expr): Quantity {
  const { kind, name, args, selector } = expr;
  if (selector) return quantityOfName(selector.metric);
  if (kind === "binary") return args[0] && args[1] ? quantityOfBinary(expr, args[0], args[1]) : "none";
  const input = args.find((arg) => !isScalar(arg));
  const inner = input ? quantityOf(input) : "none";
  if (kind === "range" || kind === "unary" || KEEPING.test(name)) return inner;
  if (/^([ix]?rate|deriv)$/.test(name)) return PER_SECOND[inner] ?? "none";
  if (/^histogram_(quantile|avg|stddev)$/.test(name))
    return quantityOfName(metricsOf(expr)[0]?.replace(/_bucket$/, "") ?? "");
  if (name === "histogram_fraction") return "ratio";
  return name === "count" ? "series" : /^time(stamp)?$/.test(name) ? "time" : "none";
}

export function unitOf(source: string): Unit {
  const quantity = quantityOf(exprOf(source));
  return UNITS.find((unit) => unit === quantity) ?? "none";
}

type Scale = [size: number, symbol: string];
const BYTES = ["B", "kB", "MB", "GB", "TB", "PB"].map((symbol, i): Scale => [1_000 ** i, symbol]);
/** The smallest first. */
const SCALES: Record<Unit, Scale[]> = {
  none: [],
  seconds: [
    [1e-9, "ns"],
    [1e-6, "µs"],
    [1e-3, "ms"],
    [1, "s"],
    [60, "min"],
    [3_600, "h"],
    [86_400, "d"],
  ],
  bytes: BYTES,
  "bytes/s": BYTES.map(([size, symbol]) => [size, `${symbol}/s`]),
  ratio: [[0.01, "%"]],
  percent: [[1, "%"]],
};

export function withUnit(number: number, unit: Unit, digits = 3): string {
  const [size, symbol] = SCALES[unit].findLast(([size]) => size <= (Math.abs(number) || 1)) ?? SCALES[unit][0] ?? [];
  if (!size || !Number.isFinite(number)) return value(number);
  // An availability of 99.99 % must not be rounded to 100 %.
  const isNearAll = symbol === "%" && Math.abs(number / size - 100) < 1;
  return `${Number((number / size).toPrecision(isNearAll ? Math.max(6, digits) : digits))} ${symbol}`;
}

/** Formats the marks of an axis with as many digits as are needed to tell them apart. */
export function axisTexts(marks: number[], unit: Unit): string[] {
  const options = [3, 4, 5, 7, 9].map((digits) => marks.map((mark) => withUnit(mark, unit, digits)));
  return options.find((texts) => new Set(texts).size === marks.length) ?? marks.map(String);
}
