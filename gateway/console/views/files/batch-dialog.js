// The dialog of an action on a selection: what it covers, its progress, and the entries for which it failed.

import { Icon, Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { formatCount, plural } from '../../lib/format.js';
import { parentOf, pathOf } from '../../lib/paths.js';
import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { FailureList, Failures, forEachEntry } from './batch.js';
import { iconOf, isFolder } from './entries.js';

const NAMES_SHOWN_MAX = 5;
const STOPPED = 'Closing the dialog stopped the rest.';

/**
 * @typedef {object} Batch
 * @property {Api.Entry[]} entries
 * @property {number} [elsewhere] How many of them are not on the visible page.
 * @property {(entries: Api.Entry[]) => void} [onDone] Receives those for which the action succeeded.
 */

/** @type {(entries: Api.Entry[], elsewhere: number) => string} */
function describe(entries, elsewhere) {
  const links = entries.filter(({ type }) => type === 'symlink').length;
  const folders = entries.filter((entry) => entry.type !== 'symlink' && isFolder(entry)).length;
  const counts = Object.entries({ file: entries.length - folders - links, folder: folders, link: links });
  const kinds = counts.filter(([, count]) => count > 0).map(([kind, count]) => plural(count, kind));
  const rest = elsewhere > 0 ? `, including ${plural(elsewhere, 'item')} on other pages` : '';
  return `This covers ${new Intl.ListFormat('en-GB').format(kinds)}${rest}.`;
}

/**
 * @typedef {object} Action
 * @property {string} verb Such as "Move".
 * @property {string} done Such as "Moved".
 * @property {(entry: Api.Entry, fields: Record<string, string>) => Promise<void>} apply
 * @property {(fields: Record<string, string>) => Promise<Record<string, string>>} [prepare] Returns the fields for
 *   `apply`, or throws if the action cannot begin.
 * @property {number} [requestsMax]
 * @property {boolean} [danger]
 */

/** @type {(props: Batch & { action: Action, children: View }) => View} */
export const BatchDialog = ({ entries, elsewhere = 0, onDone, action, children }) => {
  const [controller] = useState(() => new AbortController());
  // Closing the dialog spares the entries whose request has not begun.
  useLayoutEffect(() => () => controller.abort(), []);
  // These are not repeated when the user submits again after a lost connection.
  const [succeeded] = useState(() => /** @type {Set<Api.Entry>} */ (new Set()));
  const [progress, setProgress] = useState(0);
  const items = plural(entries.length, 'item');
  // The matches of a search can have the same name.
  const isOneFolder = new Set(entries.map((entry) => parentOf(pathOf(entry)))).size === 1;
  /** @type {(entry: Api.Entry) => string} */
  const labelOf = (entry) => (isOneFolder ? entry.name : pathOf(entry));

  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (entered) => {
    const fields = (await action.prepare?.(entered)) ?? entered;
    const failures = new Failures();
    /** @type {(entry: Api.Entry) => Promise<void>} */
    const apply = async (entry) => {
      await action.apply(entry, fields);
      succeeded.add(entry);
      setProgress(succeeded.size);
    };
    /** @type {(entry: Api.Entry, error: unknown) => void} */
    const onFailure = (entry, error) => failures.add(labelOf(entry), error);
    const remaining = entries.filter((entry) => !succeeded.has(entry));
    try {
      await forEachEntry(remaining, apply, onFailure, controller.signal, action.requestsMax);
    } catch (error) {
      // What was done before the dialog closed is still reported.
      if (!controller.signal.aborted) throw error;
    } finally {
      onDone?.([...succeeded]);
    }
    if (succeeded.size === entries.length) return toast(`${action.done} ${items}.`);
    const outcome = `${action.done} ${formatCount(succeeded.size)} of ${items}`;
    if (failures.count === 0) return toast(`${outcome}. ${STOPPED}`, 'bad');
    openDialog(
      html`<${Dialog} title=${outcome}>
        ${succeeded.size + failures.count < entries.length && html`<p>${STOPPED}</p>`}
        <${FailureList} title="${plural(failures.count, 'item')} failed" failures=${failures} />
      <//>`,
    );
  };
  return html`
    <${Dialog} title="${action.verb} ${items}" submit=${action.verb} danger=${action.danger} onSubmit=${submit}>
      <p>${describe(entries, elsewhere)}</p>
      <ul class="entry-list">
        ${entries
          .slice(0, NAMES_SHOWN_MAX)
          .map(
            (entry) => html`<li class="line"><${Icon} name=${iconOf(entry)} /><${Name} text=${labelOf(entry)} /></li>`,
          )}
        ${
          entries.length > NAMES_SHOWN_MAX &&
          html`<li class="muted">and ${formatCount(entries.length - NAMES_SHOWN_MAX)} more</li>`
        }
      </ul>
      ${children}
      ${
        progress > 0 &&
        html`<p class="muted">
          ${action.done} ${formatCount(progress)} of ${items}. Closing this dialog stops the rest.
        </p>`
      }
    <//>
  `;
};
