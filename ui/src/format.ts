// Formats and parses numbers and times. Times use a 24-hour clock in local time or UTC.

import { zone } from "./settings";

const compact = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const integer = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });

/** Formats 1234567 as `1.23M`. */
export const short = (n: number): string => compact.format(n);

/** Formats 1234567 as `1,234,567`. */
export const long = (n: number): string => integer.format(n);

/** Formats a count with a regular noun, such as `1 block` or `2 blocks`. */
export const plural = (n: number, noun: string): string => `${long(n)} ${noun}${n === 1 ? "" : "s"}`;

/** Formats a sample value with at most `digits` significant digits, such as `1.235M` or `0.0025`. */
export function rounded(n: number, digits = 4): string {
  if (!Number.isFinite(n)) return n > 0 ? "+Inf" : n < 0 ? "-Inf" : "NaN";
  const size = Math.abs(n);
  if (size >= 1e15 || (size > 0 && size < 1e-4)) return Number(n.toPrecision(digits)).toExponential();
  const power = size < 1e4 ? 0 : Math.floor(Math.log10(size) / 3);
  return `${Number((n / 1000 ** power).toPrecision(digits))}${["", "k", "M", "G", "T"][power]}`;
}

/** Parses a sample value or bucket bound, including `+Inf`. Returns NaN if invalid. */
export const parseValue = (text: string): number =>
  text === "" ? NaN : Number(text.replace(/Inf$/, "Infinity"));

/** Formats a size in binary units. */
export function bytes(n: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  let unit = 0;
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024;
  return `${n < 10 && unit > 0 ? n.toFixed(1) : Math.round(n)} ${units[unit]}`;
}

/** Formats a duration in units from milliseconds to days. */
export function duration(seconds: number): string {
  if (seconds <= 0) return "0 s";
  if (seconds < 0.9995)
    return `${seconds < 0.01 ? (seconds * 1000).toFixed(1) : Math.round(seconds * 1000)} ms`;
  if (seconds < 9.95) return `${seconds.toFixed(1)} s`;
  // Round before choosing the units, so that 59.7 does not become `60 s`.
  seconds = Math.round(seconds);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min ${seconds % 60} s`;
  if (seconds < 86400) return `${Math.floor(seconds / 3600)} h ${Math.floor((seconds % 3600) / 60)} min`;
  return `${Math.floor(seconds / 86400)} d ${Math.floor((seconds % 86400) / 3600)} h`;
}

/** Formats a duration without fractions of a second. */
export function age(seconds: number): string {
  return seconds < 10 ? `${Math.max(0, Math.round(seconds))} s` : duration(seconds);
}

const pad2 = (n: number): string => String(n).padStart(2, "0");

/** Returns year, month, day, hour, minute and second in the selected time zone. */
export function dateParts(ms: number): [number, number, number, number, number, number] {
  const t = new Date(ms);
  return zone.value === "utc"
    ? [
        t.getUTCFullYear(),
        t.getUTCMonth() + 1,
        t.getUTCDate(),
        t.getUTCHours(),
        t.getUTCMinutes(),
        t.getUTCSeconds(),
      ]
    : [t.getFullYear(), t.getMonth() + 1, t.getDate(), t.getHours(), t.getMinutes(), t.getSeconds()];
}

/** Formats a time as `2026-12-21 17:05:09`. */
export function dateTime(ms: number): string {
  const [year, month, day, hour, minute, second] = dateParts(ms);
  return `${year}-${pad2(month)}-${pad2(day)} ${pad2(hour)}:${pad2(minute)}:${pad2(second)}`;
}

/** Formats a time as `17:05:09`, with the date unless it is today. */
export function time(ms: number): string {
  const text = dateTime(ms);
  return text.slice(0, 10) === dateTime(Date.now()).slice(0, 10) ? text.slice(11) : text;
}

/** Parses `2026-12-21 17:05`, with optional seconds, into milliseconds. Returns NaN if invalid. */
export function parseTime(text: string): number {
  const match = /^\s*(\d{4})-(\d\d?)-(\d\d?)(?:[ T](\d\d?):(\d\d)(?::(\d\d))?)?\s*$/.exec(text);
  if (!match) return NaN;
  const [year, month, day, hour, minute, second] = match.slice(1).map((part) => Number(part ?? 0)) as [
    number,
    number,
    number,
    number,
    number,
    number,
  ];
  return zone.value === "utc"
    ? Date.UTC(year, month - 1, day, hour, minute, second)
    : new Date(year, month - 1, day, hour, minute, second).getTime();
}

const UNITS: Record<string, number> = { ms: 0.001, s: 1, m: 60, h: 3600, d: 86400, w: 604800, y: 31536000 };

/** Parses a number or a Prometheus duration such as `1h30m` into seconds. Returns NaN if invalid. */
export function parseDuration(text: string): number {
  const trimmed = text.trim();
  if (/^\d+(\.\d+)?$/.test(trimmed)) return Number(trimmed);
  if (!/^(\d+(ms|[smhdwy]))+$/.test(trimmed)) return NaN;
  let sum = 0;
  for (const [, count, unit] of trimmed.matchAll(/(\d+)(ms|[smhdwy])/g)) sum += Number(count) * UNITS[unit!]!;
  return sum;
}

/** Formats seconds as a Prometheus duration: 5400 becomes `1h30m`. Years and weeks must divide it evenly. */
export function formatDuration(seconds: number): string {
  let text = "";
  let remaining = Math.round(seconds);
  for (const unit of ["y", "w", "d", "h", "m", "s"]) {
    if ((unit === "y" || unit === "w") && remaining % UNITS[unit]! !== 0) continue;
    const count = Math.floor(remaining / UNITS[unit]!);
    remaining -= count * UNITS[unit]!;
    if (count > 0) text += `${count}${unit}`;
  }
  return text || "0s";
}
