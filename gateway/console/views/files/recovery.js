// Says whether a delete or a replacement can be undone, before it happens.

import { Irreversible, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { plural } from '../../lib/format.js';
import { nameOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { UNKNOWN_RECOVERY, findVersionLoss, loadRecovery } from '../../lib/recovery.js';

/** @type {(recovery: import('../../lib/recovery.js').Recovery) => View} */
const notice = ({ outcome, text }) =>
  outcome === 'lost'
    ? html`<${Irreversible}>${text}<//>`
    : html`<${Notice} tone=${outcome === 'kept' ? 'info' : 'warn'}>${text}<//>`;

/** @type {(props: { change: import('../../lib/recovery.js').Change, paths: string[] }) => View} */
export const RecoveryNotice = ({ change, paths }) => {
  const { data, error } = useQuery((signal) => loadRecovery(change, paths, signal), [paths.join('\0')]);
  const recovery = error ? UNKNOWN_RECOVERY : data;
  return recovery ? notice(recovery) : html`<${Notice}>Checking whether this can be undone…<//>`;
};

/**
 * Runs `replace` at once if the files at `paths` are kept, and otherwise only after a confirmation.
 * @param {string[]} paths
 * @param {() => Promise<void>} replace
 * @returns {Promise<void>}
 */
export async function confirmReplace(paths, replace) {
  const recovery = await loadRecovery('replace', paths);
  if (recovery.outcome === 'kept') return replace();
  const subject = paths.length > 1 ? plural(paths.length, 'file') : html`<${Name} text=${nameOf(paths[0])} />`;
  openDialog(
    html`<${Dialog} title=${html`Replace ${subject}`} submit="Replace" danger onSubmit=${replace}>
      ${notice(recovery)}
    <//>`,
  );
}

/**
 * Precedes a change that replaces no file. If it would lose a version, this asks, and throws unless the user agrees.
 * @param {...string[]} groups Paths that get or lose a file, such as a move's sources and its destinations.
 * @returns {Promise<void>}
 */
export async function confirmVersionLoss(...groups) {
  const warning = await findVersionLoss(groups);
  if (!warning) return;
  return new Promise((resolve, reject) => {
    const agree = async () => resolve();
    openDialog(
      html`<${Dialog} title="Remove an older version" submit="Continue" danger onSubmit=${agree}>
        <${Irreversible}>${warning}<//>
      <//>`,
      () => reject(new Error('Nothing was changed.')),
    );
  });
}
