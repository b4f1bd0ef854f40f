// Finds out whether and how a delete can be undone.

import { call } from '../../lib/api.js';
import { formatDuration, visible } from '../../lib/format.js';
import { nameOf, parentOf } from '../../lib/paths.js';
import { loadTraits } from './traits.js';

/** How long a shared namespace keeps deleted files, whatever the period of its trash. */
const SHARED_DELETE_KEPT_S = 24 * 3600;

/** @type {(path: string) => string | undefined} */
const treeOf = (path) => /^\/(tenant:[^/]+\/)?(shared\/[^/]+\/)?/.exec(path)?.[0];

/**
 * Describes what remains of entries that are not kept as versions.
 * @param {string} folder
 * @param {string[]} paths
 * @param {AbortSignal} signal
 * @returns {Promise<string>}
 */
async function withoutVersions(folder, paths, signal) {
  const { period_s: period } = await call('GET trash', { query: { path: folder, limit: 1 }, signal });
  if (period < SHARED_DELETE_KEPT_S && treeOf(folder)?.includes('/shared/'))
    return 'In a shared namespace, you can undo this for a day, with "hay trash restore".';
  if (period > 0) {
    const how = treeOf(folder) !== '/' ? ', with "hay trash restore"' : '';
    return `You can undo this from the trash for ${formatDuration(period * 1000)}${how}.`;
  }
  const { snapshots } = await call('GET snapshots', { query: { path: folder }, signal });
  const snapshot = snapshots.findLast((saved) =>
    paths.some(
      (path) => path.startsWith(`/${saved.path}`) || (path.endsWith('/') && `/${saved.path}`.startsWith(path)),
    ),
  );
  return snapshot
    ? `The trash is off. Only what is in a snapshot, such as "${visible(snapshot.name)}", can be restored.`
    : 'The trash is off, so this cannot be undone.';
}

/**
 * Returns sentences for the confirmation of a delete.
 * @param {string[]} paths
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
export async function describeRecovery(paths, signal) {
  if (paths.length === 0) return [];
  let folder = parentOf(paths[0]);
  while (!paths.every((path) => path.startsWith(folder))) folder = parentOf(folder);
  // Search results can span trees, each with a trash of its own.
  if (paths.some((path) => treeOf(parentOf(path)) !== treeOf(folder)))
    return ['You may not be able to undo all of this.'];
  const [, ...all] = await loadTraits(
    folder,
    paths.map((path) => path.slice(folder.length)),
    signal,
  );
  const versioned = all.filter(({ versioning }) => versioning !== 'off');
  const sentences = versioned.map(({ path, bucket, versioning, may_read_versions: mayRestore }) => {
    if (bucket)
      return `This is refused while the bucket "${visible(nameOf(path))}" has any versions. Only an S3 client or a lifecycle rule can delete them.`;
    const kept = versioning === 'enabled' ? 'versions' : 'the versions that were written while versioning was on';
    const who = mayRestore ? 'You' : 'An editor of the whole bucket';
    return `The bucket keeps ${kept}, unless a lifecycle rule expires them. ${who} can restore them under Deleted files.`;
  });
  if (all.some(({ bucket, versioning }) => versioning === 'off' || (versioning === 'suspended' && !bucket))) {
    sentences.push((versioned.length > 0 ? 'For the rest: ' : '') + (await withoutVersions(folder, paths, signal)));
  }
  if (all.some(({ bucket, shared }) => bucket || shared))
    sentences.push('Permissions and bucket settings cannot be restored.');
  return [...new Set(sentences)];
}
