// What counts against a quota, and how the size of a limit is typed.

/** @type {(usage: Api.Usage) => number} */
export const bytesOf = (usage) => usage.distinct_bytes ?? usage.logical_bytes + usage.uploading_bytes;

/**
 * Whether the byte quota counts each stored copy once, instead of every file in full.
 * @type {(usage: Api.Usage) => boolean}
 */
export const countsDistinct = (usage) => typeof usage.distinct_bytes === 'number';

/** @type {(usage: Api.Usage) => number} */
export const objectsOf = (usage) => usage.files + usage.directories;

/**
 * The API's `files` includes the mounts of shared namespaces.
 * @type {(usage: Api.Usage) => number}
 */
export const filesOf = (usage) => usage.files - (usage.mounts ?? 0);

/** @type {(usage: Api.Usage) => boolean} */
export const isAtHardLimit = (usage) =>
  bytesOf(usage) >= (usage.quota.hard_bytes ?? Infinity) || objectsOf(usage) >= (usage.quota.hard_objects ?? Infinity);

/**
 * Returns the shortest exact form of a size, such as `1.5 TB` or `500 GiB`.
 * @param {number} bytes
 * @returns {string}
 */
export function exactSize(bytes) {
  const forms = [...'KMGTPE'].flatMap((prefix, index) =>
    [1000, 1024].flatMap((base) => {
      const hundredths = (bytes * 100) / base ** (index + 1);
      const unit = `${prefix}${base === 1024 ? 'iB' : 'B'}`;
      return Number.isInteger(hundredths) && hundredths >= 100 ? [{ value: String(hundredths / 100), unit }] : [];
    }),
  );
  const [best = { value: bytes, unit: 'B' }] = forms.sort((a, b) => a.value.length - b.value.length);
  return `${best.value} ${best.unit}`;
}

/**
 * Returns a typed size for the server, which parses it. The server would take a bare number as bytes.
 * @param {string} text
 * @param {string} label The field's name, for the error.
 * @returns {string}
 */
export function requireUnit(text, label) {
  if (/\p{L}/u.test(text.at(-1) ?? '') || Number(text) === 0) return text;
  throw new Error(`“${label}” needs a unit, such as MB, GB or TiB.`);
}
