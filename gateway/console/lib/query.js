// Hooks that load data for a view. Data is dropped when it cannot be refreshed, so a view never shows stale figures.

import { UNREACHABLE, isConnected } from './api.js';
import { useEffect, useMemo, useState, useStore } from './preact.js';
import { Store } from './store.js';

/** How many empty pages in a row are skipped before one is shown. */
const EMPTY_PAGES_MAX = 50;

const revision = new Store(0);

/**
 * Reloads all data on the page. Call it after a change.
 * @returns {void}
 */
export const refresh = () => revision.set(revision.value + 1);

/**
 * Both fields are undefined while the first response is awaited.
 * @template T
 * @typedef {{ data?: T, error?: unknown }} Query
 */

/**
 * Runs `load` when `inputs` change, after `refresh()`, and every `everyMs` while the tab is visible.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @param {unknown[]} inputs
 * @param {number} [everyMs]
 * @returns {Query<T>}
 */
export function useQuery(load, inputs, everyMs) {
  const [connected, current] = [useStore(isConnected), useStore(revision)];
  const subject = useMemo(() => ({}), [...inputs, connected]);
  const [state, setState] = useState(/** @type {Query<T> & { subject?: object }} */ ({}));
  useEffect(() => {
    if (!connected) return;
    const controller = new AbortController();
    let timer = 0;
    const run = async () => {
      const result = await load(controller.signal).then(
        (data) => ({ data }),
        (error) => ({ error }),
      );
      if (controller.signal.aborted) return;
      setState({ ...result, subject });
      if (everyMs) timer = setTimeout(resume, everyMs);
    };
    const resume = () => {
      if (!document.hidden) return void run();
      // The figures will be out of date when the tab is shown again.
      setState({});
      document.addEventListener('visibilitychange', run, { once: true, signal: controller.signal });
    };
    run();
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [subject, current]);
  if (!connected) return { error: UNREACHABLE };
  return state.subject === subject ? state : {};
}

/**
 * @template T
 * @typedef {Query<T[]> & { number: number, previous?: () => void, next?: () => void }} Pages
 */

/**
 * Loads one page of a listing at a time, so that its cost does not depend on the listing's length.
 * @template T, C
 * @param {(after: C | undefined, signal: AbortSignal) => Promise<{ items: T[], next?: C | null }>} load
 * @param {unknown[]} inputs A change returns to the first page.
 * @param {number} [everyMs]
 * @returns {Pages<T>}
 */
export function usePages(load, inputs, everyMs) {
  const subject = useMemo(() => ({}), inputs);
  const [position, setPosition] = useState({ subject, cursors: /** @type {C[]} */ ([]) });
  const cursors = position.subject === subject ? position.cursors : [];
  const after = cursors.at(-1);
  const { data, error } = useQuery(
    async (signal) => {
      let page = await load(after, signal);
      for (let n = 0; page.items.length === 0 && page.next && n < EMPTY_PAGES_MAX; n++) {
        page = await load(page.next, signal);
      }
      return page;
    },
    [subject, after],
    everyMs,
  );
  const next = data?.next;
  return {
    data: data?.items,
    error,
    number: cursors.length + 1,
    previous: cursors.length > 0 ? () => setPosition({ subject, cursors: cursors.slice(0, -1) }) : undefined,
    next: next ? () => setPosition({ subject, cursors: [...cursors, next] }) : undefined,
  };
}

/**
 * Returns `value` once it has stopped changing, such as the text of a filter.
 * @template T
 * @param {T} value
 * @returns {T}
 */
export function useSettled(value) {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), 200);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
