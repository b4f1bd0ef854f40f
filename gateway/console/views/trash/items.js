// Loads and searches the trash. Its items take the form of entries, so that the Files view's parts work on them.

import { call } from '../../lib/api.js';
import { nameOf } from '../../lib/paths.js';
import { fold } from '../files/search.js';

const PAGE_ITEMS = 100;
/** The server's limit for one request. */
const SEARCHED_ITEMS = 1000;
const PAGE_REQUESTS_MAX = 5;

/** @typedef {Api.Entry & { item: Api.TrashItem }} Row Its path is the original one. */
/** @typedef {{ after?: string, olderThan?: number }} Cursor A request, and the last of its items that was shown. */

/** @type {(item: Api.TrashItem) => Row} */
const rowOf = (item) => ({
  id: String(item.id),
  name: nameOf(item.path),
  path: item.path,
  type: item.path.endsWith('/') ? 'directory' : 'file',
  size: item.bytes,
  modified: item.trashed,
  etag: null,
  content_type: null,
  target: null,
  item,
});

/**
 * Returns the entry under which a row's content can be read.
 * @type {(row: Row) => Api.Entry}
 */
export const savedEntry = (row) => ({ ...row, path: row.item.address });

/**
 * Loads a page of the items whose original path contains `text`.
 * @param {string} root
 * @param {string} text
 * @param {Cursor | undefined} cursor
 * @param {AbortSignal} signal
 * @returns {Promise<{ items: Row[], next?: Cursor }>}
 */
export async function loadPage(root, text, { after, olderThan = Infinity } = {}, signal) {
  const [wanted, limit] = [fold(text), text ? SEARCHED_ITEMS : PAGE_ITEMS + 1];
  /** @type {Row[]} */
  const items = [];
  for (let n = 0; n < PAGE_REQUESTS_MAX; n++) {
    const page = await call('GET trash', { query: { path: root, after, limit }, signal });
    for (const item of page.items.filter(({ id, path }) => id < olderThan && fold(`/${path}`).includes(wanted))) {
      if (items.length === PAGE_ITEMS) return { items, next: { after, olderThan: items[PAGE_ITEMS - 1].item.id } };
      items.push(rowOf(item));
    }
    if (!page.next) return { items };
    after = page.next;
  }
  return { items, next: { after, olderThan } };
}
