// The order of a file list. The server lists in byte order, so only a completely loaded list can be sorted.

import { Icon } from '../../components/basics.js';
import { html } from '../../lib/preact.js';
import { Store } from '../../lib/store.js';
import { isFolder } from './entries.js';

/** @typedef {{ title: string, sign: number, label: string }} Order `title` names the column. */

/**
 * A column's first order applies at the first click.
 * @type {Order[]}
 */
const ORDERS = [
  { title: 'Name', sign: 1, label: 'A to Z' },
  { title: 'Name', sign: -1, label: 'Z to A' },
  { title: 'Size', sign: -1, label: 'Largest' },
  { title: 'Size', sign: 1, label: 'Smallest' },
  { title: 'Modified', sign: -1, label: 'Newest' },
  { title: 'Modified', sign: 1, label: 'Oldest' },
];

/** The order stays the same from one folder to the next. */
export const chosenOrder = new Store(ORDERS[0]);

const COLLATOR = new Intl.Collator(undefined, { numeric: true });

/**
 * Puts "img2" before "IMG10", and "scan.pdf" before "scan (2).pdf". The collator sorts a dot after a space, so a tab,
 * which it sorts first, stands in for each dot.
 * @type {(a: string, b: string) => number}
 */
export const compareNames = (a, b) => COLLATOR.compare(a.replaceAll('.', '\t'), b.replaceAll('.', '\t'));

/**
 * Whether the server lists `path` after `other`. It compares UTF-8 bytes, and JavaScript compares UTF-16 units.
 * @type {(path: string, other: string) => boolean}
 */
export function isListedAfter(path, other) {
  /** @type {(text: string) => string} */
  const bytesOf = (text) => String.fromCharCode(...new TextEncoder().encode(text));
  return bytesOf(path) > bytesOf(other);
}

/** @type {Record<string, (a: Api.Entry, b: Api.Entry) => number>} */
const COMPARE = {
  Name: (a, b) => compareNames(a.name, b.name),
  Size: (a, b) => a.size - b.size,
  Modified: (a, b) => Date.parse(a.modified) - Date.parse(b.modified),
};

/** @type {(entries: Api.Entry[], order: Order) => Api.Entry[]} */
export const sorted = (entries, { title, sign }) =>
  entries.toSorted(
    (a, b) => Number(isFolder(b)) - Number(isFolder(a)) || sign * COMPARE[title](a, b) || COMPARE.Name(a, b),
  );

/**
 * Turns a column's title into a button that sorts.
 * @param {import('../../components/table.js').Column<Api.Entry>} column
 * @param {Order} order
 * @returns {import('../../components/table.js').Column<Api.Entry>}
 */
export function sortable(column, order) {
  const next = ORDERS.find((other) => other.title === column.title && other !== order);
  if (!next) return column;
  const sort = order.title !== column.title ? undefined : order.sign > 0 ? 'ascending' : 'descending';
  const title = html`<button type="button" class="sort" onClick=${() => chosenOrder.set(next)}>
    ${column.title}${sort && html`<${Icon} name=${order.sign > 0 ? 'chevron-up' : 'chevron-down'} />`}
  </button>`;
  return { ...column, title, sort };
}

/**
 * Replaces the columns' buttons in the grid, and on a narrow screen, which hides those columns.
 * @type {(props: { order: Order, disabled: boolean }) => View}
 */
export const OrderSelect = ({ order, disabled }) => html`
  <select
    class="order"
    aria-label="Sort by"
    disabled=${disabled}
    value=${disabled ? 'Unsorted' : order.label}
    onChange=${(/** @type {On<HTMLSelectElement>} */ event) =>
      chosenOrder.set(ORDERS[event.currentTarget.selectedIndex])}
  >
    ${ORDERS.map(({ label }) => html`<option>${label}</option>`)} ${disabled && html`<option>Unsorted</option>`}
  </select>
`;
