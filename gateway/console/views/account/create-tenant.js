// The dialog that creates a tenant and its first key.

import { Field, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { html, useState } from '../../lib/preact.js';
import { TokenDialog } from './token-dialog.js';
import { TrashField, setTrashPeriod } from './trash-period.js';

/** @type {() => View} */
export const CreateTenantDialog = () => {
  // If a later request fails, submitting again must not create the tenant again.
  const [created, setCreated] = useState(/** @type {Api.Tenant | null} */ (null));
  const [isKeyMissing, setKeyMissing] = useState(false);
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const create = async ({ name, key, trash }) => {
    const tenant = created ?? (await call('POST tenants', { body: { name: name.trim() } }));
    setCreated(tenant);
    if (created || trash !== '0') await setTrashPeriod(tenant.name, trash);
    if (!key.trim()) return toast(`Created ${tenant.name}.`);
    try {
      const issued = await call('POST keys', { body: { tenant: tenant.tenant, name: key.trim(), access: 'write' } });
      openDialog(html`<${TokenDialog} issued=${issued} />`);
    } catch (error) {
      setKeyMissing(true);
      throw error;
    }
  };
  return html`
    <${Dialog} title="Create a tenant" submit=${isKeyMissing ? 'Create key' : 'Create tenant'} onSubmit=${create}>
      <${Field} label="Name"><input name="name" required autofocus autocomplete="off" disabled=${isKeyMissing} /><//>
      <${Field}
        label="Name of the first key"
        hint="It can read and write all of the tenant's files. Leave it empty to create no key."
      >
        <input name="key" defaultValue="main" autocomplete="off" />
      <//>
      <${TrashField} />
      ${isKeyMissing && html`<${Notice}>The tenant was created, but its key was not.<//>`}
    <//>
  `;
};
