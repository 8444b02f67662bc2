/* SPDX-License-Identifier: Apache-2.0 */
/* Formats numbers, sizes, durations, times and sentences. An unknown value becomes a dash. */

/** @typedef {number | null | undefined} Maybe */

export const UNKNOWN = '–';

const threeDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });
const whole = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
const timeOfDay = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' });
const day = new Intl.DateTimeFormat('en', { month: 'short', day: 'numeric' });

/**
 * Formats a value with three digits, in the first unit in which the value is below 1,000.
 * @param {Maybe} value
 * @param {number} step The factor between two units.
 * @param {string[]} units
 */
function scaled(value, step, units) {
  if (typeof value !== 'number') return UNKNOWN;
  let unit = 0;
  while (unit < units.length - 1 && Math.abs(value) / step ** unit >= 999.5) unit++;
  return `${threeDigits.format(value / step ** unit)}\u00a0${units[unit]}`;
}

/** @param {Maybe} value */
export function count(value) {
  if (typeof value !== 'number') return UNKNOWN;
  return value < 1e6 ? whole.format(value) : scaled(value / 1e6, 1000, ['M', 'G', 'T']);
}

/** @param {Maybe} perSecond */
export function rate(perSecond) {
  return perSecond && perSecond < 9.95 ? Math.max(perSecond, 0.1).toFixed(1) : count(perSecond);
}

/** @param {Maybe} value */
export function bytes(value) {
  return scaled(value, 1024, ['B', 'KB', 'MB', 'GB', 'TB', 'PB']);
}

/** @param {Maybe} us */
export function latency(us) {
  return scaled(us && Math.round(us), 1000, ['µs', 'ms', 's']);
}

/** @param {Maybe} ms */
export function duration(ms) {
  if (typeof ms !== 'number') return UNKNOWN;
  /** @type {[number, string][]} */
  const units = [[86_400_000, 'days'], [3_600_000, 'h'], [60_000, 'min'], [1000, 's']];
  const [size, unit] = units.find(([length]) => Math.abs(ms) >= 2 * length) ?? [1, 'ms'];
  return `${whole.format(Math.trunc(ms / size))}\u00a0${unit}`;
}

/**
 * Formats a time in the browser's time zone, with the date unless the time is from today.
 * @param {number} unixMs
 */
export function time(unixMs) {
  const isToday = new Date(unixMs).toDateString() === new Date().toDateString();
  return `${isToday ? '' : `${day.format(unixMs)} `}${timeOfDay.format(unixMs)}`;
}

/**
 * @param {number} n
 * @param {string} noun
 */
export function plural(n, noun, nouns = `${noun}s`) {
  return `${count(n)} ${n === 1 ? noun : nouns}`;
}

/**
 * Turns a phrase from the server into a sentence. A name at the start keeps its case.
 * @param {import('./api.js').Status} status
 * @param {string} phrase
 */
export function asSentence({ servers, keyspaces, differing_settings: settings }, phrase) {
  const names = ['sennit', 'redis-cli', ...[...servers, ...keyspaces, ...settings].map((named) => named.name)];
  const first = phrase.split(/[ ,:]/)[0];
  const text = names.includes(first) ? phrase : phrase.replace(/^./, (letter) => letter.toUpperCase());
  return text.endsWith('.') ? text : `${text}.`;
}

/** Orders names so that s2 precedes s10. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare;
