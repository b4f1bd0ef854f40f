// Brief messages about the outcome of an action.

import { messageOf } from '../lib/api.js';
import { html, useLayoutEffect, useRef, useStore } from '../lib/preact.js';
import { refresh } from '../lib/query.js';
import { session } from '../lib/session.js';
import { Store } from '../lib/store.js';
import { Name, Notice } from './basics.js';

const TOASTS_MAX = 3;

const toasts = new Store(/** @type {{ text: string, tone: 'good' | 'bad' }[]} */ ([]));
session.subscribe(() => toasts.set([]));

/**
 * @param {string} text
 * @param {'good' | 'bad'} [tone]
 * @returns {void}
 */
export function toast(text, tone = 'good') {
  const added = { text, tone };
  // A new message replaces earlier confirmations, but not errors.
  toasts.set([...toasts.value.filter((other) => other.tone === 'bad'), added].slice(-TOASTS_MAX));
  setTimeout(() => toasts.set(toasts.value.filter((other) => other !== added)), tone === 'bad' ? 10_000 : 4_000);
}

/**
 * Runs an action that needs no confirmation, reports its outcome and reloads the page's data.
 * @param {() => Promise<unknown>} action
 * @param {string} [success]
 * @returns {Promise<void>}
 */
export async function perform(action, success) {
  try {
    await action();
    if (success) toast(success);
  } catch (error) {
    toast(messageOf(error), 'bad');
  }
  refresh();
}

/** @type {() => View} */
export const Toasts = () => {
  const shown = useStore(toasts);
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => {
    // Showing a popover again raises it above any open dialog.
    element.current?.togglePopover(false);
    element.current?.togglePopover(true);
  }, [shown]);
  return html`
    <div class="toasts" popover="manual" role="status" ref=${element}>
      ${shown.map((item) => html`<${Notice} key=${item} tone=${item.tone}><${Name} text=${item.text} wrap /><//>`)}
    </div>
  `;
};
