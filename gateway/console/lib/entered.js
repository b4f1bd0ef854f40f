// Names and paths that the user types. A name loses its outer spaces, unless an entry already has it.
// The upload page uses this too, so nothing here may import Preact.
//
// The API stores any name, so only the console and the upload page trim, and every path field uses this module. If a
// name has outer spaces, `HEAD` requests find the longest part of the path that exists. That part and the field's
// initial text stay as they are. A request that fails for another reason than a missing or hidden path stops the
// action.

import { ApiError, send } from './api.js';

/** The path is invalid, missing or hidden. Any other error leaves open whether it exists. */
const ABSENT_STATUSES = [400, 403, 404, 409, 410];

/** @type {(path: string) => string} */
const singleSlashes = (path) => path.replace(/\/+/g, '/');

/**
 * @param {string} path
 * @returns {Promise<boolean>}
 */
async function exists(path) {
  try {
    await send('HEAD files/{path}', { params: { path: singleSlashes(path) } });
    return true;
  } catch (error) {
    if (error instanceof ApiError && ABSENT_STATUSES.includes(error.status)) return false;
    throw error;
  }
}

/**
 * Counts the first names of a path that stay as they are. It begins with the whole path, because a user may see a
 * folder but not its parent.
 * @param {string[]} names
 * @param {string} initial
 * @param {string} parent
 * @returns {Promise<number>}
 */
async function countKept(names, initial, parent) {
  for (let count = names.length; count > 0; count--) {
    const first = names.slice(0, count);
    if (first.every((name) => name === name.trim())) return count;
    const path = first.join('/');
    if (initial.startsWith(`${path}/`) || (await exists(`${parent}/${path}`))) return count;
  }
  return 0;
}

/**
 * Returns the name in a text field, which is empty if the field is blank. The caller checks it for slashes.
 * @param {string} text
 * @param {string} parent The folder that has or gets the entry.
 * @param {string} [initial] The text with which the field began.
 * @returns {Promise<string>}
 */
export async function enteredName(text, parent, initial = '') {
  // A text field drops line breaks, which must not change a value that the user left alone.
  if (text === initial.replace(/[\r\n]/g, '')) return initial;
  // Spaces before the first slash and after the last are no name, even if an entry has it.
  const inner = text.replace(/^\s+(\/|$)/, '$1').replace(/\/\s+$/, '/');
  const names = inner.split('/');
  const kept = await countKept(names, initial, parent);
  const added = names.slice(kept);
  if (added.some((name) => /^\s+$/.test(name))) throw new Error('A new name cannot have only spaces.');
  return [...names.slice(0, kept), ...added.map((name) => name.trim())].join('/');
}

/**
 * Returns the path in a text field that began with `initial`, or throws if the field is blank.
 * @param {string} text
 * @param {string} [initial]
 * @returns {Promise<string>}
 */
export async function enteredPath(text, initial) {
  if (!text.trim()) throw new Error('Enter a path.');
  return enteredName(text, '/', initial);
}

/**
 * Like `enteredPath`, but the result starts with `root` and ends in a slash.
 * @param {string} text
 * @param {string} [initial]
 * @param {string} [root]
 * @returns {Promise<string>}
 */
export async function enteredFolder(text, initial, root = '/') {
  if (!text.trim()) throw new Error('Enter a folder.');
  return singleSlashes(`${root}/${await enteredName(text, root, initial)}/`);
}
