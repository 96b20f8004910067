/** Formats numbers, durations and labels. */

import type { Labels } from "../api/types";
import { labelMatcher, metricSelector } from "./promql";

/** Units of durations in ms, the longest first. */
export const UNITS: [string, number][] = [
  ["y", 31_536_000_000],
  ["w", 604_800_000],
  ["d", 86_400_000],
  ["h", 3_600_000],
  ["m", 60_000],
  ["s", 1_000],
  ["ms", 1],
];

/** Formats a duration in the syntax of PromQL. */
export function duration(millis: number): string {
  let rest = Math.round(millis);
  let text = "";
  for (const [unit, size] of UNITS) {
    // 9d is easier to read than 1w2d.
    if ((unit === "y" || unit === "w") && rest % size !== 0) continue;
    const count = Math.floor(rest / size);
    if (count) text += `${count}${unit}`;
    rest -= count * size;
  }
  return text || "0s";
}

/** Formats an elapsed time with three digits. */
export function took(millis: number): string {
  if (millis < 1) return `${(millis * 1_000).toFixed(0)} µs`;
  if (millis < 1_000) return `${millis.toPrecision(millis < 100 ? 2 : 3)} ms`;
  return millis < 60_000 ? `${(millis / 1_000).toFixed(2)} s` : duration(Math.round(millis / 1_000) * 1_000);
}

/** Formats an age with its largest unit only. */
export function ago(millis: number): string {
  for (const [unit, size] of UNITS) {
    if (unit === "w" || unit === "ms" || millis < size) continue;
    return `${Math.floor(millis / size)} ${unit === "m" ? "min" : unit}`;
  }
  return "0 s";
}

export function bytes(count: number): string {
  const i = Math.min(4, Math.max(0, Math.floor(Math.log10(count || 1) / 3)));
  return `${i ? (count / 1_000 ** i).toPrecision(3) : count} ${["B", "kB", "MB", "GB", "TB"][i]}`;
}

const SHORT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });

/** Writes a large count in three digits: `412K`. */
export const short = (count: number): string => SHORT.format(count);

/** Formats a sample value with few digits, and with SI prefixes from 10,000 on. */
export function value(number: number): string {
  if (!Number.isFinite(number)) return Number.isNaN(number) ? "NaN" : number > 0 ? "+Inf" : "-Inf";
  const size = Math.abs(number);
  if (size >= 1e15 || (size > 0 && size < 1e-4)) return number.toExponential(2);
  for (const [letter, unit] of [
    ["T", 1e12],
    ["G", 1e9],
    ["M", 1e6],
    ["k", 1e4],
  ] as const) {
    if (size >= unit) return `${Number((number / (letter === "k" ? 1e3 : unit)).toPrecision(4))}${letter}`;
  }
  return String(Number(number.toPrecision(5)));
}

/** Formats a ratio in percent with three digits. */
export const percent = (ratio: number): string => `${value(Number((100 * ratio).toPrecision(3)))} %`;

/** Formats a value with three digits, for the labels of an axis. */
export const rough = (number: number): string => value(Number(number.toPrecision(3)));

/** Returns the selector of a series. */
export function selector(labels: Labels): string {
  const { __name__: name = "", ...rest } = labels;
  return metricSelector(
    name,
    Object.entries(rest).map(([label, text]) => labelMatcher(label, text)),
  );
}

/** Longer label values are shortened, in characters. */
const MAX_VALUE_LENGTH = 64;

/** Removes the middle of a long text. Paths and IDs often differ only at their end. */
export function shortened(text: string): string {
  const characters = text.length > MAX_VALUE_LENGTH ? [...text] : [];
  return characters.length > MAX_VALUE_LENGTH
    ? `${characters.slice(0, 36).join("")}…${characters.slice(-20).join("")}`
    : text;
}
