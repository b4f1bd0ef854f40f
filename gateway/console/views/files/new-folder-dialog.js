// Creates a folder.

import { Field } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { enteredName } from '../../lib/entered.js';
import { html } from '../../lib/preact.js';
import { create, joinPath } from './entries.js';

/** @type {(props: { parent: string }) => View} */
export const NewFolderDialog = ({ parent }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const name = await enteredName(fields.name, parent);
    await create(`${joinPath(parent, name)}/`);
    toast(`Created "${name}".`);
  };
  return html`
    <${Dialog} title="New folder" submit="Create" onSubmit=${submit}>
      <${Field} label="Name"><input name="name" required autofocus autocomplete="off" /><//>
    <//>
  `;
};
