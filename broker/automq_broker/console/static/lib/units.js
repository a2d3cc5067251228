// Converts between a config value and a readable duration or size. The unit is taken from the config's name.
import { precise } from "./format.js";

const LONG_MAX = "9223372036854775807";
const MS_PER = { ms: 1, seconds: 1000, secs: 1000, minutes: 60_000, hours: 3_600_000 };
const DURATIONS = [
  [86_400_000, "day"],
  [3_600_000, "hour"],
  [60_000, "minute"],
  [1000, "second"],
  [1, "millisecond"],
];
const SIZES = ["TiB", "GiB", "MiB", "KiB", "B"].map((unit, at) => [1024 ** (4 - at), unit]);
const TYPED = {
  ms: {
    example: "a duration such as 7d, 12h or 30min, or a number of milliseconds",
    units: { ms: 1, s: 1000, m: 60_000, min: 60_000, h: 3_600_000, d: 86_400_000, w: 604_800_000, ...byUnit(DURATIONS) },
  },
  bytes: {
    example: "a size such as 10GiB or 500MB, or a number of bytes",
    units: { kb: 1e3, mb: 1e6, gb: 1e9, tb: 1e12, ...byUnit(SIZES) },
  },
};

function byUnit(units) {
  return Object.fromEntries(units.map(([size, unit]) => [unit.toLowerCase(), size]));
}

function scaled(value, units) {
  const [size, unit] = units.find(([each]) => value >= each) ?? units.at(-1);
  return [Math.round((value / size) * 100) / 100, unit];
}

export const binarySize = (value) => {
  const [amount, unit] = scaled(value, SIZES);
  return `${precise(amount)} ${unit}`;
};

function duration(ms) {
  const [amount, unit] = scaled(ms, DURATIONS);
  return `${precise(amount)} ${unit}${amount === 1 ? "" : "s"}`;
}

/** Returns "7 days" for retention.ms=604800000, or "" if the value has no unit. */
export function withUnit(name, value) {
  if (value === LONG_MAX || (value === "-1" && /^(log\.)?retention\./.test(name))) return "No limit";
  if (!/^\d+$/.test(value ?? "")) return "";
  const suffix = name.split(".").at(-1);
  if (Object.hasOwn(MS_PER, suffix)) return duration(value * MS_PER[suffix]);
  return suffix === "bytes" ? binarySize(Number(value)) : "";
}

/** Returns {value: "604800000"} if "7d" was typed for retention.ms, and a `problem` if a duration or size is not valid. */
export function parseTyped(name, text) {
  const suffix = name.split(".").at(-1);
  if (!Object.hasOwn(TYPED, suffix) || /^\s*[+-]?\d+\s*$/.test(text)) return { value: text };
  const { example, units } = TYPED[suffix];
  const [, amount, unit = ""] = text.toLowerCase().match(/^\s*(\d+(?:\.\d+)?)\s*([a-z]+)\s*$/) ?? [];
  const value = Math.round(amount * (units[unit] ?? (unit.length > 3 ? units[unit.replace(/s$/, "")] : NaN)));
  const mayBeMonths = /\d\s*M\s*$/.test(text);
  return Number.isSafeInteger(value) && !mayBeMonths
    ? { value: String(value) }
    : { value: text, problem: `the value of ${name} must be ${example}` };
}

/** Like `parseTyped`, but returns the value or throws the problem. */
export function typedValue(name, text) {
  const { value, problem } = parseTyped(name, text);
  if (problem) throw new Error(problem);
  return value;
}

/** Returns "retention.ms=604800000 (7 days)". */
export const configLine = (name, value) => `${name}=${value ?? ""}${withUnit(name, value) && ` (${withUnit(name, value)})`}`;
