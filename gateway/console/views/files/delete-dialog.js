// Deletes files, folders and links.

import { Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { BatchDialog } from './batch-dialog.js';
import { RecoveryNotice } from './recovery.js';

/**
 * A link's path has no final slash, so the request deletes the link and not its destination.
 * @type {(entry: Api.Entry) => Promise<void>}
 */
const remove = async (entry) => {
  const query = entry.type === 'directory' ? { recursive: true } : {};
  await call('DELETE files/{path}', { params: { path: pathOf(entry) }, query });
};

/** @type {(entries: Api.Entry[]) => string} */
function consequences(entries) {
  const types = new Set(entries.map(({ type }) => type));
  if (entries.length === 1) {
    if (types.has('symlink')) return 'Only the link is removed. Its destination, and your access to it, do not change.';
    const subject = types.has('directory') ? 'The folder and everything in it are' : 'The file is';
    return `${subject} deleted.`;
  }
  return [
    types.has('directory') && 'Folders are deleted with everything in them.',
    types.has('symlink') && 'Links are removed without deleting their destinations.',
  ]
    .filter(Boolean)
    .join(' ');
}

/** @type {import('./batch-dialog.js').Action} */
const DELETE = { verb: 'Delete', done: 'Deleted', apply: remove, danger: true };

/** @type {(props: import('./batch-dialog.js').Batch) => View} */
export const DeleteDialog = (batch) => {
  const { entries, onDone } = batch;
  const paths = entries.filter(({ type }) => type !== 'symlink').map(pathOf);
  const effect = consequences(entries);
  const explanation = [
    effect && html`<p>${effect}</p>`,
    paths.length > 0 && html`<${RecoveryNotice} change="delete" paths=${paths} />`,
  ];
  if (entries.length > 1) return html`<${BatchDialog} ...${batch} action=${DELETE}>${explanation}<//>`;
  const [only] = entries;
  const isLink = only.type === 'symlink';
  const submit = async () => {
    await remove(only);
    onDone?.(entries);
    toast(isLink ? `Removed the link "${only.name}".` : `Deleted "${only.name}".`);
  };
  const verb = isLink ? 'Remove link' : 'Delete';
  const title = html`${verb} <${Name} text=${only.name} />`;
  return html`<${Dialog} title=${title} submit=${verb} danger onSubmit=${submit}>${explanation}<//>`;
};
