// Formats numbers and times. An unknown value is shown as a dash, never as zero.
const UNITS = ["B", "kB", "MB", "GB", "TB", "PB"];
const TIMES = [
  [86_400, "days"],
  [3600, "h"],
  [60, "min"],
];
const known = (format) => (value) => (value == null || Number.isNaN(value) ? "–" : format(value));

export const count = known((value) => Math.round(value).toLocaleString("en-US"));
export const compact = known((value) =>
  value.toLocaleString("en-US", { notation: "compact", maximumFractionDigits: 1 }),
);
export const percent = known((share) => `${Math.round(share * 100)}%`);
export const seconds = known((ms) => `${(ms / 1000).toFixed(1)} s`);
/** Formats seconds in the largest unit of which there are at least two. */
export const duration = known((value) => {
  const [size, unit] = TIMES.find(([each]) => value >= 2 * each) ?? [1, "s"];
  return `${(value / size).toFixed(value < 10 * size ? 1 : 0)} ${unit}`;
});
export const bytes = known((value) => {
  const rounded = Number(Math.round(value).toPrecision(3));
  const power = Math.min(UNITS.length - 1, Math.floor(Math.log10(Math.max(1, rounded)) / 3));
  return `${rounded / 1000 ** power} ${UNITS[power]}`;
});
export const rate = known((value) => `${bytes(value)}/s`);
export const precise = known((value) => value.toLocaleString("en-US", { maximumSignificantDigits: 6 }));
export const dollars = known((value) => {
  if (value >= 100 || value === 0) return `$${count(value)}`;
  return value < 0.0001 ? "< $0.0001" : `$${value.toFixed(value < 0.1 ? 4 : 2)}`;
});
export const clock = known((ms) => new Date(ms).toLocaleTimeString("en-GB"));

/** Formats local time in ISO order. Producers may send any number as a timestamp, so invalid ones stay numbers. */
export function dateTime(ms) {
  const date = new Date(ms);
  return ms < 0 || Number.isNaN(date.getTime()) ? String(ms) : date.toLocaleString("sv-SE");
}

export const plural = (number, noun) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;
export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
export const sum = (rows, of) => rows.reduce((total, row) => total + (of(row) ?? 0), 0);
