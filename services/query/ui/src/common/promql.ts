/** Writes names and values as PromQL. All expressions that contain data of a user are built with these functions. */

/** Words that the parser does not accept as the name of a metric in every position. */
const KEYWORDS =
  /^(inf|nan|and|or|unless|atan2|bool|by|without|on|ignoring|group_(left|right)|offset|fill(_left|_right)?|anchored|smoothed)$/i;

/** Returns a string literal. The parser takes a replacement character that is not escaped for invalid UTF-8. */
export const literal = (text: string): string => JSON.stringify(text).replaceAll("\ufffd", "\\ufffd");

/** Returns the name of a label for a matcher, or for a list such as `by (…)`. */
export const labelName = (name: string): string =>
  /^[a-zA-Z_]\w*$/.test(name) && !KEYWORDS.test(name) ? name : literal(name);

export const labelMatcher = (label: string, value: string, op = "="): string => labelName(label) + op + literal(value);

/** Returns a matcher for any of several values. */
export const anyOf = (label: string, values: string[]): string =>
  labelMatcher(label, values.map((value) => value.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&")).join("|"), "=~");

/** Returns a selector. The name may be empty, and `matchers` are PromQL. */
export function metricSelector(name: string, matchers: string[] = []): string {
  const isPlain = /^[a-zA-Z_:][\w:]*$/.test(name) && !KEYWORDS.test(name);
  if (isPlain) return matchers.length ? `${name}{${matchers.join(", ")}}` : name;
  return `{${(name ? [literal(name), ...matchers] : matchers).join(", ")}}`;
}
