// Creates a snapshot.

import { Field } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { enteredPath } from '../../lib/entered.js';
import { formatBytes, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';

/** @type {(props: { folder: string }) => View} */
export const CreateDialog = ({ folder }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const create = async (fields) => {
    const name = fields.name.trim();
    const path = await enteredPath(fields.path, folder);
    const { files, bytes } = await call('POST snapshots', { body: { name, path } });
    toast(`Created "${name}" with ${plural(files, 'file')} (${formatBytes(bytes)}).`);
  };
  return html`
    <${Dialog} title="New snapshot" submit="Create" onSubmit=${create}>
      <${Field} label="Name" hint="Up to 63 lower-case letters, digits, dots and hyphens.">
        <input name="name" required autofocus autocomplete="off" autocapitalize="none" />
      <//>
      <${Field} label="Folder" hint="Links and shared namespaces in it are left out.">
        <input name="path" defaultValue=${folder} required autocomplete="off" />
      <//>
      <p>A snapshot copies no data. Its full size counts against the quota, unless the quota counts distinct data.</p>
    <//>
  `;
};
