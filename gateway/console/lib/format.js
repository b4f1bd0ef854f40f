// Numbers, times and names as text. An unknown value is a dash.

const UNKNOWN = '–';
const LOCALE = 'en';
const counts = new Intl.NumberFormat(LOCALE);
const times = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'short' });
const exactTimes = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'medium' });

/** @typedef {number | null | undefined} Figure */

/**
 * @param {Figure} value
 * @returns {string}
 */
export const formatCount = (value) => (typeof value === 'number' ? counts.format(value) : UNKNOWN);

/**
 * Returns a count with its noun, such as `3 files`.
 * @param {number} count
 * @param {string} one
 * @param {string} [many]
 * @returns {string}
 */
export const plural = (count, one, many = `${one}s`) => `${formatCount(count)} ${count === 1 ? one : many}`;

/**
 * @param {Figure} bytes
 * @returns {string}
 */
export function formatBytes(bytes) {
  if (typeof bytes !== 'number') return UNKNOWN;
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB', 'EiB'];
  const power = Math.max(0, Math.min(units.length - 1, Math.floor(Math.log2(bytes) / 10)));
  const value = bytes / 1024 ** power;
  return `${Number(value.toFixed(power === 0 || value >= 100 ? 0 : 1))}\u00a0${units[power]}`;
}

/** @type {(value: number, base: number) => number} */
const powerOf = (value, base) => (value < base ? 0 : 1 + powerOf(value / base, base));

/**
 * Formats a size in the kind of unit that `limit` was probably set in: decimal, if only that shows it exactly.
 * @param {number | null} bytes
 * @param {number | null} [limit]
 * @returns {string}
 */
export function formatLikeLimit(bytes, limit = bytes) {
  /** @type {(base: number) => boolean} */
  const isExact = (base) => limit !== null && Number.isInteger((limit * 100) / base ** powerOf(limit, base));
  if (bytes === null || isExact(1024) || !isExact(1000)) return formatBytes(bytes);
  const power = powerOf(bytes, 1000);
  return `${Number((bytes / 1000 ** power).toFixed(2))}\u00a0${['B', 'kB', 'MB', 'GB', 'TB', 'PB', 'EB'][power]}`;
}

/**
 * @param {Figure} share From 0 to 1.
 * @returns {string}
 */
export function formatPercent(share) {
  if (typeof share !== 'number' || !Number.isFinite(share)) return UNKNOWN;
  return share > 0 && share < 0.01 ? '<1%' : `${Math.round(share * 100)}%`;
}

/**
 * @param {Figure} ms
 * @returns {string}
 */
export function formatDuration(ms) {
  if (typeof ms !== 'number') return UNKNOWN;
  if (ms < 1000) return `${Number(ms.toPrecision(ms < 100 ? 2 : 3))}\u00a0ms`;
  if (ms < 90_000) return `${Number((ms / 1000).toFixed(ms < 10_000 ? 1 : 0))}\u00a0s`;
  if (ms < 5_400_000) return `${Math.round(ms / 60_000)}\u00a0min`;
  if (ms < 172_800_000) return `${Math.round(ms / 3_600_000)}\u00a0h`;
  return plural(Math.round(ms / 86_400_000), 'day');
}

/**
 * Formats a time in the browser's time zone.
 * @param {string | Figure} time RFC 3339, or Unix milliseconds.
 * @returns {string}
 */
export function formatTime(time) {
  const date = new Date(time || NaN);
  return Number.isNaN(date.getTime()) ? UNKNOWN : times.format(date);
}

/**
 * Like `formatTime`, with seconds, for events that are often less than a minute apart.
 * @param {string} time
 * @returns {string}
 */
export const formatExactTime = (time) => exactTimes.format(new Date(time));

/**
 * @param {string} word
 * @returns {string}
 */
export const capitalize = (word) => word.charAt(0).toUpperCase() + word.slice(1);

/**
 * Gives one of the server's messages a capital and a full stop.
 * @param {string} text
 * @returns {string}
 */
export const sentenceOf = (text) => text.replace(/^[a-z]+(?= )/, capitalize).replace(/[^.?]$/, '$&.');

/**
 * Makes control characters visible. A direction mark could otherwise show `exe.txt` for a program's name.
 * @param {string} text
 * @returns {string}
 */
export function visible(text) {
  return text.replace(/[\p{Cc}\p{Bidi_Control}\u200b\u2028\u2029\ufeff]/gu, (character) => {
    return `⟨U+${character.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}⟩`;
  });
}
