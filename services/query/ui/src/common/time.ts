/** Formats and parses times in any time zone. */

import { UNITS } from "./format";

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

const formats = new Map<string, Intl.DateTimeFormat>();

/** Returns the offset of a time zone from UTC at a time, in ms. */
export function offset(millis: number, zone: string): number {
  if (zone === "UTC" || !Number.isFinite(millis)) return 0;
  if (zone === "local") return -new Date(millis).getTimezoneOffset() * MINUTE;
  let format = formats.get(zone);
  if (!format) {
    const [date, time] = [
      { year: "numeric", month: "numeric", day: "numeric" },
      { hour: "numeric", minute: "numeric" },
    ];
    format = new Intl.DateTimeFormat("en-US", {
      ...date,
      ...time,
      hourCycle: "h23",
      timeZone: zone,
    } as const as object);
    formats.set(zone, format);
  }
  const part = Object.fromEntries(format.formatToParts(millis).map(({ type, value }) => [type, Number(value)]));
  const clock = Date.UTC(part.year ?? 0, (part.month ?? 1) - 1, part.day, part.hour, part.minute);
  return clock - Math.floor(millis / MINUTE) * MINUTE;
}

const pad = (number: number, length = 2): string => String(number).padStart(length, "0");

/** Formats a time as `2026-01-02 03:04:05`. */
export function time(millis: number, zone: string): string {
  const clock = new Date(millis + offset(millis, zone));
  if (Number.isNaN(clock.getTime())) return "–";
  const date = `${pad(clock.getUTCFullYear(), 4)}-${pad(clock.getUTCMonth() + 1)}-${pad(clock.getUTCDate())}`;
  return `${date} ${pad(clock.getUTCHours())}:${pad(clock.getUTCMinutes())}:${pad(clock.getUTCSeconds())}`;
}

/** Formats a time without seconds, and without the date if it is today. */
export function brief(millis: number, zone: string, now = Date.now()): string {
  const [text, today] = [time(millis, zone), time(now, zone)];
  return text.slice(0, 10) === today.slice(0, 10) ? text.slice(11, 16) : text.slice(0, 16);
}

/** Formats ascending times. A date is written only where it changes, and a year only if it is not the current one. */
export const briefAll = (times: number[], zone: string, now = Date.now()): string[] =>
  times.map((millis, i) => {
    const isThisYear = times.every((one) => time(one, zone).slice(0, 4) === time(now, zone).slice(0, 4));
    const text = brief(millis, zone, times[i - 1] ?? now);
    return isThisYear ? text.slice(-11) : text;
  });

/** Converts a local time, given as if it were UTC, to Unix time. */
function fromLocal(clock: number, zone: string): number {
  // Around a daylight saving change, the offset at the result differs from the offset at the first guess.
  const guess = clock - offset(clock, zone);
  return clock - offset(guess, zone);
}

/** Returns the start of the day that contains a time, moved by a number of days. */
export function dayStart(millis: number, zone: string, days = 0): number {
  const clock = Math.floor((millis + offset(millis, zone)) / DAY) * DAY;
  return fromLocal(clock + days * DAY, zone);
}

/** Returns the start of the month that contains a time, moved by a number of months. */
export function monthStart(millis: number, zone: string, months = 0): number {
  const clock = new Date(millis + offset(millis, zone));
  return fromLocal(Date.UTC(clock.getUTCFullYear(), clock.getUTCMonth() + months), zone);
}

const WORDS: Record<string, string> = {
  second: "s",
  seconds: "s",
  sec: "s",
  min: "m",
  mins: "m",
  minute: "m",
  minutes: "m",
  hour: "h",
  hours: "h",
  hr: "h",
  hrs: "h",
  day: "d",
  days: "d",
  week: "w",
  weeks: "w",
  year: "y",
  years: "y",
};

/** Parses `1h30m`, `30 min` or `2 weeks`. Returns ms, or undefined if the text is not a duration. */
export function parseDuration(text: string): number | undefined {
  const short = text
    .trim()
    .toLowerCase()
    .replace(/months?/g, "M")
    .replace(/[a-zA-Z]+/g, (word) => WORDS[word] ?? word)
    .replace(/\s+/g, "")
    .replace(/(\d+)M/, (_, months) => `${Number(months) * 30}d`);
  const match = /^(?:(\d+)y)?(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?$/.exec(short);
  if (!match || !short) return undefined;
  return UNITS.reduce((sum, [, size], i) => sum + Number(match[i + 1] ?? 0) * size, 0);
}

const CLOCK = /^(\d{1,2}):(\d\d)(?::(\d\d))?$/;

function parseClock(text: string): number | undefined {
  const [, hours, minutes, seconds] = CLOCK.exec(text) ?? [];
  return hours ? Number(hours) * HOUR + Number(minutes) * MINUTE + Number(seconds ?? 0) * 1_000 : undefined;
}

/**
 * Parses a time: `now-1d`, `30 min` or `30 min ago`, `yesterday`, `yesterday 14:00`, `14:00`, `2026-01-02 03:04`, seconds or
 * milliseconds since 1970. Returns ms, or undefined if the text is not a time.
 */
export function parseTime(text: string, zone: string, now = Date.now()): number | undefined {
  const plain = text.trim().toLowerCase();
  if (plain === "now") return now;
  const [, sign, ahead] = /^now\s*([+-])\s*(.+)$/.exec(plain) ?? [];
  const [, back] = /^(.+?)\s+ago$/.exec(plain) ?? /^-\s*(.+)$/.exec(plain) ?? [];
  if (ahead ?? back) {
    const span = parseDuration(ahead ?? back ?? "");
    return span === undefined ? undefined : now + (sign === "+" ? span : -span);
  }
  const [, day, clock = "0:00"] = /^(?:(today|yesterday)\s*)?(\d{1,2}:\d\d(?::\d\d)?)?$/.exec(plain) ?? [];
  const inDay = parseClock(clock);
  if (plain && (day || CLOCK.test(plain)) && inDay !== undefined) {
    const begin = dayStart(now, zone, day === "yesterday" ? -1 : 0);
    return fromLocal(begin + offset(begin, zone) + inDay, zone);
  }
  if (/^\d{9,10}(\.\d+)?$/.test(plain)) return Number(plain) * 1_000;
  if (/^\d{12,13}$/.test(plain)) return Number(plain);
  const age = parseDuration(plain);
  if (age !== undefined) return now - age;
  const date = /^(\d{4}-\d\d-\d\d)(?:[ t](\d\d:\d\d(?::\d\d(?:\.\d+)?)?))?$/.exec(plain);
  const millis = date ? Date.parse(`${date[1]}T${date[2] ?? "00:00"}Z`) : Date.parse(text);
  if (Number.isNaN(millis)) return undefined;
  return date ? fromLocal(millis, zone) : millis;
}
