// The current view, which is kept in the address as `#/VIEW/PATH?PARAMETERS`.
//
// A change of the parameters replaces the history entry, so typing adds no steps to Back.

import { encodePath } from './api.js';
import { useMemo, useStore } from './preact.js';
import { Store } from './store.js';

/** @typedef {{ view: string, path: string }} Route The path starts with a slash. */

/**
 * A question mark in a path is encoded, so the first one starts the parameters.
 * @type {() => { address: string, query: string }}
 */
function splitHash() {
  const [address, ...rest] = location.hash.split('?');
  return { address, query: rest.join('?') };
}

/** @returns {Route} */
function read() {
  const [, view = '', path = '/'] = /^#\/([a-z-]*)(\/.*)?$/s.exec(splitHash().address) ?? [];
  try {
    return { view, path: decodeURIComponent(path) };
  } catch {
    return { view, path };
  }
}

export const route = new Store(read());
const parameters = new Store(splitHash().query);
addEventListener('hashchange', () => {
  route.set(read());
  parameters.set(splitHash().query);
});

/**
 * Returns the address of a view.
 * @param {string} view
 * @param {string} [path]
 * @returns {string}
 */
export const linkTo = (view, path) => `#/${view}${path ? `/${encodePath(path)}` : ''}`;

/**
 * Changes the address of the current history entry, and keeps its parameters. `route` and the focus stay as they are.
 * @param {string} address
 * @returns {void}
 */
export function replaceAddress(address) {
  history.replaceState(null, '', parameters.value ? `${address}?${parameters.value}` : address);
}

/**
 * Like `useState`, for a view's search or filters. The values are kept in the address, so Back and a reload restore
 * them. They can therefore be any text.
 * @template {Record<string, string>} T
 * @param {T} defaults These are left out of the address.
 * @returns {[T, (values: T) => void]}
 */
export function useParameters(defaults) {
  const query = useStore(parameters);
  const values = useMemo(() => {
    const known = [...new URLSearchParams(query)].filter(([name]) => Object.hasOwn(defaults, name));
    return { ...defaults, ...Object.fromEntries(known) };
  }, [query]);
  /** @type {(next: T) => void} */
  const setValues = (next) => {
    const changed = Object.entries(next).filter(([name, value]) => value !== defaults[name]);
    parameters.set(String(new URLSearchParams(changed)));
    replaceAddress(splitHash().address || '#/');
  };
  return [values, setValues];
}
