// Stored paths. In the console they start with a slash, and a folder's path ends in one.

/**
 * @param {Api.Entry} entry
 * @returns {string}
 */
export const pathOf = (entry) => `/${entry.path}`;

/**
 * Returns the last segment, or an empty string for the root.
 * @param {string} path
 * @returns {string}
 */
export const nameOf = (path) => path.replace(/\/$/, '').split('/').at(-1) ?? '';

/**
 * @param {string} path
 * @returns {string}
 */
export const parentOf = (path) => path.replace(/[^/]+\/?$/, '');

/**
 * Splits an address into its source, such as a snapshot's name, and the original path. Other paths have no source.
 * @param {string} path
 * @returns {{ source?: string, original: string }}
 */
export function splitAddress(path) {
  const [, source, original = path] = /^\/tenant:\/@([^/]+)(\/.*)$/s.exec(path) ?? [];
  return { source, original };
}
