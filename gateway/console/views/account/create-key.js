// The dialog that creates a key, and its user if that is new.

import { Field, Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { call } from '../../lib/api.js';
import { visible } from '../../lib/format.js';
import { html, useId, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { me } from '../../lib/session.js';
import { NoAccessNotice } from '../people/access.js';
import { ALL, keyRequirement } from '../people/principals.js';
import { ExpiryField, expiryOf } from '../share/parts.js';
import { TokenDialog } from './token-dialog.js';

/** @type {(props: { tenant: string, who?: import('../people/principals.js').Principal }) => View} */
export const CreateKeyDialog = ({ tenant, who }) => {
  const listId = useId();
  const [text, setText] = useState(who?.name ?? '');
  const { data, error } = useQuery((signal) => call('GET users', { query: { tenant, limit: ALL }, signal }), [tenant]);
  const { administrator } = me();
  const known = data?.users.find(({ name }) => name === text) ?? data?.users.find(({ name }) => name === text.trim());
  const isNew = Boolean(data && text.trim() && !known);

  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const create = async (fields) => {
    const user = isNew ? { name: text.trim(), role: 'member' } : known;
    const issued = await call('POST keys', {
      body: {
        tenant,
        name: fields.name.trim(),
        user: user?.name ?? (text || null),
        create_user: isNew,
        access: fields.access === 'read' ? 'read' : 'write',
        expires_at: expiryOf(fields),
      },
    });
    const next = user?.role === 'member' && html`<${NoAccessNotice} who=${{ ...user, tenant, kind: 'user' }} />`;
    openDialog(html`<${TokenDialog} issued=${issued}>${next}<//>`);
  };
  const refusal = keyRequirement();
  if (refusal) return html`<${Dialog} title="Create a key">${refusal}<//>`;
  const forTenant = administrator ? " Leave it empty for a key to all of the tenant's files." : '';
  const forUser = isNew ? 'This user is new. You choose their folders next.' : "The key has this user's permissions.";
  return html`
    <${Dialog}
      title=${html`Create a key in <${Name} text=${tenant} />`}
      submit=${isNew ? 'Create user and key' : 'Create key'}
      disabled=${!data && !error}
      onSubmit=${create}
    >
      <${Field} label="Name">
        <input name="name" required autofocus autocomplete="off" placeholder="${visible(text || 'ann')}-laptop" />
      <//>
      <${Field} label="User" hint=${text ? forUser : `An existing or a new user.${forTenant}`}>
        <input
          list=${listId}
          required=${!administrator}
          autocomplete="off"
          autocapitalize="off"
          value=${text}
          onInput=${(/** @type {On<HTMLInputElement>} */ event) => setText(event.currentTarget.value)}
        />
      <//>
      <datalist id=${listId}>
        ${data?.users.map(({ name }) => html`<option value=${name} label=${visible(name)} />`)}
      </datalist>
      <div class="fields">
        <${Field} label="Access">
          <select name="access">
            <option value="write">Read and write</option>
            <option value="read">Read-only</option>
          </select>
        <//>
        <${ExpiryField} />
      </div>
    <//>
  `;
};
