// Loads a folder's entries, and divides a loaded list into pages.

import { call } from '../../lib/api.js';
import { useLayoutEffect, useState } from '../../lib/preact.js';
import { usePages } from '../../lib/query.js';
import { managesTenant, me } from '../../lib/session.js';
import { isHidden } from './entries.js';
import { useReachable } from './reachable.js';
import { isListedAfter } from './sorting.js';

const PAGE_ENTRIES = 100;
const SORTED_ENTRIES_MAX = 5000;

/** @typedef {import('../../lib/query.js').Pages<Api.Entry>} Pages */

/**
 * Loads a whole folder if it is small enough to sort, and otherwise one page at a time.
 * @param {string} path
 * @param {boolean} isWanted
 * @returns {Pages & { isComplete: boolean, covers: (entry: Api.Entry) => boolean }} `covers` is false for an entry
 *   that belongs on a later page.
 */
function useListing(path, isWanted) {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      if (!isWanted) return { items: [] };
      const query = { after, limit: after ? PAGE_ENTRIES : SORTED_ENTRIES_MAX };
      const { entries, next } = await call('GET list/{path}', { params: { path }, query, signal });
      if (!next || entries.length <= PAGE_ENTRIES) return { items: entries, next };
      const { name, type } = entries[PAGE_ENTRIES - 1];
      return { items: entries.slice(0, PAGE_ENTRIES), next: type === 'directory' ? `${name}/` : name };
    },
    [path, isWanted],
  );
  return {
    ...pages,
    isComplete: Boolean(pages.data) && !pages.previous && !pages.next,
    covers: (entry) => !pages.next || !isListedAfter(entry.path, pages.data?.at(-1)?.path ?? ''),
  };
}

/**
 * Loads a folder's listing. If the folder is closed to the caller, it loads what the caller can reach below it.
 * @param {string} path
 * @returns {{ listing: ReturnType<typeof useListing>, reachable: ReturnType<typeof useReachable>, isClosed: boolean }}
 */
export function useContents(path) {
  // Trying to list the root would add a denial to the audit log whenever an ordinary user signs in.
  const isHome = path === '/' && !managesTenant() && !me().administrator;
  const home = useReachable(path, isHome);
  const lacksGrant = isHome && !home.data?.some((item) => item.path === path);
  const listing = useListing(path, !lacksGrant);
  const isDenied = isHidden(listing.error);
  const below = useReachable(path, isDenied && (!managesTenant() || path.startsWith('/tenant:')));
  return { listing, reachable: isHome ? home : below, isClosed: lacksGrant || isDenied };
}

/**
 * @param {import('../../lib/query.js').Query<Api.Entry[]>} list
 * @param {unknown[]} inputs A change returns to the first page.
 * @returns {Pages}
 */
export function useLocalPages({ data, error }, inputs) {
  const [wanted, setWanted] = useState(1);
  useLayoutEffect(() => setWanted(1), inputs);
  const count = Math.ceil((data?.length || 1) / PAGE_ENTRIES);
  const number = Math.min(wanted, count);
  return {
    data: data?.slice((number - 1) * PAGE_ENTRIES, number * PAGE_ENTRIES),
    error,
    number,
    previous: number > 1 ? () => setWanted(number - 1) : undefined,
    next: number < count ? () => setWanted(number + 1) : undefined,
  };
}
