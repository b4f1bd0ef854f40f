// Finds out whether and how a delete or a replacement can be undone. The upload page uses this, and has no Preact.

import { ApiError, call } from './api.js';
import { formatDuration, plural, visible } from './format.js';
import { nameOf, parentOf } from './paths.js';
import { loadTraits } from './traits.js';

/** @typedef {'delete' | 'replace'} Change */
/** @typedef {import('./traits.js').Traits} Traits */
/**
 * @typedef {object} Recovery
 * @property {'kept' | 'lost' | 'unknown'} outcome What becomes of the old files. One lost file makes it `lost`.
 * @property {string} text
 */

export const IRREVERSIBLE = 'This cannot be undone.';

export const NAME_LOSES_VERSION =
  'Versioning is suspended and the trash is off. Adding or moving a file removes any older version of its old or new name that was written while versioning was off or suspended.';

/** The statuses with which the server refuses a path. After any other failure, a loss cannot be ruled out. */
const PATH_REFUSALS = [400, 403, 404];

/** @type {Recovery} */
export const UNKNOWN_RECOVERY = { outcome: 'unknown', text: 'You may not be able to undo this.' };

/** @type {Record<Api.Displaced, string>} */
const WHILE_SUSPENDED = {
  nothing: '',
  file: 'the current version is not kept as a version',
  older_version: 'an older version is removed: the one marked "Replaced next" under Versions',
  any_null_version: 'any version that was written while versioning was off or suspended is removed',
};

/** @type {(path: string) => string | undefined} */
const treeOf = (path) => /^\/(tenant:[^/]+\/)?(shared\/[^/]+\/)?/.exec(path)?.[0];

/**
 * A bucket can be deleted only once it has no versions.
 * @type {(change: Change, traits: Traits) => boolean}
 */
const isRefused = (change, { bucket, versioning }) => change === 'delete' && bucket && versioning !== 'off';

/** @type {(change: Change, traits: Traits) => string} */
function describeVersions(change, traits) {
  if (isRefused(change, traits))
    return `This is refused while the bucket "${visible(nameOf(traits.path))}" has any versions. Only an S3 client or a lifecycle rule can delete them.`;
  if (traits.displaces !== 'nothing') return `Versioning is suspended, so ${WHILE_SUSPENDED[traits.displaces]}.`;
  const who = traits.may_read_versions ? 'You' : 'An editor of the whole bucket';
  const where = change === 'delete' ? 'Deleted files' : 'Versions';
  return `The bucket keeps versions, unless a lifecycle rule expires them. ${who} can restore them under ${where}.`;
}

/**
 * Returns the newest snapshot of a folder around or in one of the entries.
 * @type {(base: string, entries: Traits[], signal?: AbortSignal) => Promise<Api.DirectorySnapshot | undefined>}
 */
async function findSnapshot(base, entries, signal) {
  const query = { path: base.endsWith('/') ? base : parentOf(base) };
  const { snapshots } = await call('GET directory-snapshots', { query, signal });
  /** @type {(folder: string) => boolean} */
  const overlaps = (folder) =>
    entries.some(({ path }) => path.startsWith(folder) || (path.endsWith('/') && folder.startsWith(path)));
  return snapshots.find(({ present_path: path }) => typeof path === 'string' && overlaps(`/${path}`));
}

/**
 * Describes what remains of entries that are not kept as versions. They are all at or below `base`, and have one trash.
 * @param {Change} change
 * @param {string} base
 * @param {Traits[]} displaced
 * @param {AbortSignal} [signal]
 * @returns {Promise<Recovery>}
 */
async function withoutVersions(change, base, displaced, signal) {
  const periodS = change === 'delete' ? displaced[0].trash_deleted_s : displaced[0].trash_replaced_s;
  if (periodS > 0) {
    const how = treeOf(base) !== '/' ? ', with "hay trash restore"' : '';
    return { outcome: 'kept', text: `You can undo this from the trash for ${formatDuration(periodS * 1000)}${how}.` };
  }
  const snapshot = await findSnapshot(base, displaced, signal).catch(() => undefined);
  const rest = snapshot ? ` Only what is in a snapshot, such as "${visible(snapshot.name)}", can be restored.` : '';
  return { outcome: 'lost', text: `The trash is off.${rest}` };
}

/**
 * Loads the traits of some paths. `base` is the innermost path that covers them all.
 * @type {(paths: string[], signal?: AbortSignal) => Promise<{ base: string, all: Traits[] }>}
 */
async function traitsOf(paths, signal) {
  // The caller may have access to a single entry, but not to its folder.
  let base = paths[0];
  while (base && !paths.every((path) => path === base || (base.endsWith('/') && path.startsWith(base))))
    base = parentOf(base);
  // Search results and uploads can span trees, each with a trash of its own.
  if (paths.some((path) => treeOf(path) !== treeOf(base))) throw new Error('The paths are in several trees.');
  const below = paths.map((path) => path.slice(base.length)).filter(Boolean);
  const wanted = new Set(paths);
  return { base, all: (await loadTraits(base, below, signal)).filter(({ path }) => wanted.has(path)) };
}

/** @type {(change: Change, paths: string[], signal?: AbortSignal) => Promise<Recovery>} */
async function describe(change, paths, signal) {
  const { base, all } = await traitsOf(paths, signal);
  const versioned = all.filter(({ versioning }) => versioning !== 'off');
  const sentences = versioned.map((traits) => describeVersions(change, traits));
  const displaced = all.filter((traits) => traits.displaces !== 'nothing' && !isRefused(change, traits));
  const rest = displaced.length > 0 ? await withoutVersions(change, base, displaced, signal) : undefined;
  if (rest) sentences.push((displaced.length < all.length ? 'For the rest: ' : '') + rest.text);
  if (change === 'delete' && all.some(({ bucket, shared }) => bucket || shared))
    sentences.push('Permissions and bucket settings cannot be restored.');
  return { outcome: rest?.outcome ?? 'kept', text: [...new Set(sentences)].join(' ') };
}

/**
 * Loads the traits of those paths that the caller can reach. The change itself reports why it cannot reach the others.
 * @type {(paths: string[]) => Promise<Traits[]>}
 */
async function reachableTraits(paths) {
  try {
    return (await traitsOf(paths)).all;
  } catch (error) {
    if (error instanceof ApiError && !PATH_REFUSALS.includes(error.status)) throw error;
  }
  // The caller may have access to several folders, but not to the one around them.
  const parents = paths.map(parentOf);
  const folders = new Set(parents);
  if (folders.size === 1) return [];
  const found = [];
  for (const folder of folders) found.push(...(await reachableTraits(paths.filter((_, at) => parents[at] === folder))));
  return found;
}

/**
 * Returns a warning if giving files these names, or taking the names from them, loses a version. No file is replaced,
 * but while versioning is suspended, each change to a name removes its older null version.
 * @param {string[][]} groups Each has at least one path.
 * @returns {Promise<string | undefined>}
 */
export async function findVersionLoss(groups) {
  const all = (await Promise.all(groups.map(reachableTraits))).flat();
  /** @type {(kind: Api.Displaced, verb: string) => string[]} */
  const sentence = (kind, verb) => {
    const [first, ...others] = all.filter((traits) => traits.displaces === kind && traits.trash_replaced_s === 0);
    const rest = others.length > 0 ? ` and ${plural(others.length, 'other path')}` : '';
    return first ? [`This ${verb} "${visible(first.path)}"${rest}.`] : [];
  };
  const affected = [...sentence('older_version', 'affects'), ...sentence('any_null_version', 'may affect')];
  return affected.length > 0 ? [NAME_LOSES_VERSION, ...affected].join(' ') : undefined;
}

/**
 * Asks the server what a change would keep. If it does not answer, the outcome is unknown.
 * @param {Change} change
 * @param {string[]} paths At least one. Each starts with a slash, and passes through no link.
 * @param {AbortSignal} [signal]
 * @returns {Promise<Recovery>}
 */
export const loadRecovery = (change, paths, signal) => describe(change, paths, signal).catch(() => UNKNOWN_RECOVERY);
