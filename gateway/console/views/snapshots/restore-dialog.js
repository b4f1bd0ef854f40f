// Restores a file or folder from a snapshot, after saying what that replaces.

import { Name, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { Facts } from '../../components/layout.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { formatDuration, formatTime, plural } from '../../lib/format.js';
import { splitAddress } from '../../lib/paths.js';
import { html, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { RestoreFields, restore } from '../files/restore.js';

/** @type {(props: { original: string, to: string }) => View} */
const ReplaceWarning = ({ original, to }) => {
  const { data } = useQuery((signal) => call('GET trash', { query: { path: original, limit: 1 }, signal }), [original]);
  const target = html`<${Name} text=${to} wrap />`;
  const effect = original.endsWith('/')
    ? html`This replaces every file in ${target} that the snapshot also has, even a newer one. Other files stay.`
    : html`This replaces ${target}, even if it is newer.`;
  const recovery = data?.period_s
    ? `Replaced files stay in the trash for ${formatDuration(data.period_s * 1000)}, or as versions in a versioned bucket.`
    : 'The trash is off, so replaced files are lost unless a snapshot or a versioned bucket keeps them.';
  return html`<${Notice} tone="warn">${effect} ${data && recovery}<//>`;
};

/**
 * `target` is the path that the dialog proposes.
 * @type {(props: { snapshot: Api.DirectorySnapshot, address: string, target: string }) => View}
 */
export const RestoreDialog = ({ snapshot, address, target }) => {
  const { original } = splitAddress(address);
  const [choice, setChoice] = useState({ to: target, existing: 'refuse' });
  const replaces = choice.existing === 'replace';
  /** @type {(event: On<HTMLInputElement | HTMLSelectElement>) => void} */
  const choose = ({ currentTarget: { name, value } }) => setChoice((old) => ({ ...old, [name]: value }));
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const { files, skipped } = await restore(address, fields, target);
    const restored = `Restored ${plural(files, 'file')}.`;
    const rest = plural(skipped, 'entry', 'entries');
    if (skipped === 0) toast(restored);
    else if (fields.existing === 'keep') toast(`${restored} Skipped ${rest}.`);
    else throw new Error(`${restored} ${rest} could not be restored at this path. Enter a new path.`);
  };
  const facts = [
    [original.endsWith('/') ? 'Folder' : 'File', html`<${Name} text=${original} wrap />`],
    ['As of', formatTime(snapshot.created)],
  ];
  return html`
    <${Dialog}
      title=${html`Restore from <${Name} text=${snapshot.name} />`}
      submit=${replaces ? 'Restore and replace' : 'Restore'}
      danger=${replaces}
      onSubmit=${submit}
    >
      <${Facts} items=${facts} />
      <${RestoreFields} original=${target} onChange=${choose} />
      <div role="status">
        ${
          replaces
            ? html`<${ReplaceWarning} original=${target} to=${choice.to} />`
            : html`<${Notice}>Nothing is replaced or deleted. For an exact copy, enter a new path.<//>`
        }
      </div>
    <//>
  `;
};
