// What the caller can do in a folder, and with matches from other shared folders and namespaces.

import { call } from '../../lib/api.js';
import { pathOf } from '../../lib/paths.js';
import { useQuery } from '../../lib/query.js';
import { managesTenant, me } from '../../lib/session.js';
import { loadTraits } from '../../lib/traits.js';
import { useSharedItems } from '../share/shared-items.js';
import { stat } from './entries.js';

/** @typedef {import('./columns.js').Access & { traits?: import('./traits.js').Traits }} EntryAccess */

/** @type {import('./columns.js').Access} */
export const READ_ONLY = { canWrite: false, canRemove: false };

/**
 * Whether the caller has a permission on a path, and a key that can write.
 * @param {'editor' | 'owner'} permission
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<boolean>}
 */
export async function canChangeAs(permission, path, signal) {
  if (me().access === 'read') return false;
  return (await call('GET permissions/check', { query: { path, permission }, signal })).allowed;
}

/**
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<import('./columns.js').Access>}
 */
export async function loadAccess(path, signal) {
  const folder = await stat(path, signal);
  const target = folder.target ? `/${folder.target}` : undefined;
  const canWrite = await canChangeAs('editor', target ?? path, signal);
  return { canWrite, canRemove: canWrite && !target, target };
}

/**
 * Returns a folder that can take a copy of an entry, unless the caller can write to none.
 * @param {string} path The open folder.
 * @param {import('./columns.js').Access} [access] The access to it, once that is known.
 * @returns {string | undefined}
 */
export function useCopyFolder(path, access) {
  const hasWriteKey = me().access !== 'read';
  const shared = useSharedItems('namespace,grant', hasWriteKey && !managesTenant() && access?.canWrite === false);
  if (!hasWriteKey) return undefined;
  if (managesTenant()) return '/';
  if (access?.canWrite) return path;
  const writable = shared.data?.find(({ type, permission }) => type === 'directory' && permission !== 'viewer');
  // The rest of an unfinished search may have such a folder.
  return writable?.path ?? (shared.searchFurther && '/');
}

/**
 * Loads the access to each match from the root below which it was found.
 * @param {import('./search.js').Match[]} matches
 * @returns {(entry: Api.Entry) => EntryAccess}
 */
export function useMatchAccess(matches) {
  const { data } = useQuery(
    async (signal) => {
      /** @type {Map<string, EntryAccess>} */
      const found = new Map();
      for (const root of new Set(matches.flatMap((match) => match.root ?? []))) {
        const below = matches.filter((match) => match.root === root).map((match) => pathOf(match).slice(root.length));
        const [{ canWrite, canRemove }, all] = await Promise.all([
          loadAccess(root, signal),
          loadTraits(root, below.filter(Boolean), signal),
        ]);
        // Removing the root itself would change its parent.
        for (const traits of all)
          found.set(traits.path, { canWrite, canRemove: canRemove && traits.path !== root, traits });
      }
      return found;
    },
    [matches.map(pathOf).join('\0')],
  );
  return (entry) => data?.get(pathOf(entry)) ?? READ_ONLY;
}
