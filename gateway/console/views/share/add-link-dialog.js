// Adding a link to another tenant's file or folder to the caller's own tree.

import { Field, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { enteredPath } from '../../lib/entered.js';
import { visible } from '../../lib/format.js';
import { html } from '../../lib/preact.js';

/** @type {(props: { source: string, name: string }) => View} */
export const AddLinkDialog = ({ source, name }) => {
  const initial = `/${visible(name)}`;
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const target = await enteredPath(fields.target, initial);
    await call('POST symlinks', { body: { source, target: target.replace(/\/$/, '') } });
    toast('Link added.');
  };
  return html`
    <${Dialog} title=${html`Add a link to <${Name} text=${name} />`} submit="Add link" onSubmit=${submit}>
      <${Field} label="Path in your files" hint="Nothing is copied. The link works for as long as you have access.">
        <input name="target" required autofocus autocapitalize="off" autocomplete="off" defaultValue=${initial} />
      <//>
    <//>
  `;
};
