// The dialogs that rename, suspend and delete a tenant. Requests use its ID, because a name can be reused.

import { Field, Irreversible, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { formatBytes, plural, visible } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { filesOf } from './quota.js';

/** @typedef {(props: { tenant: Api.Tenant }) => View} TenantDialog */

/** @type {TenantDialog} */
export const RenameTenantDialog = ({ tenant: { tenant, name } }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const rename = async (fields) => {
    const renamed = await call('POST tenants/{tenant}/rename', {
      params: { tenant },
      body: { name: fields.name.trim() },
    });
    toast(`Renamed ${name} to ${renamed.name}.`);
  };
  const hint = 'Keys, files and shares are kept. Update any paths and tier weights that use the old name.';
  return html`
    <${Dialog} title=${html`Rename <${Name} text=${name} />`} submit="Rename" onSubmit=${rename}>
      <${Field} label="New name" hint=${hint}>
        <input name="name" defaultValue=${name} required autofocus autocomplete="off" />
      <//>
    <//>
  `;
};

/** @type {TenantDialog} */
export const SuspendTenantDialog = ({ tenant: { tenant, name } }) => {
  const suspend = async () => {
    await call('POST tenants/{tenant}/suspend', { params: { tenant } });
    toast(`Suspended ${name}.`);
  };
  return html`
    <${Dialog} title=${html`Suspend <${Name} text=${name} />`} submit="Suspend" danger onSubmit=${suspend}>
      <p>Its keys are rejected and the files it shares are hidden until you resume it. Nothing is deleted.</p>
    <//>
  `;
};

/** @type {TenantDialog} */
export const DeleteTenantDialog = ({ tenant: details }) => {
  const { tenant, name, logical_bytes: bytes } = details;
  const [typed, setTyped] = useState('');
  const remove = async () => {
    await call('DELETE tenants/{tenant}', { params: { tenant } });
    toast(`Deleted ${name}. Its files are removed in the background.`);
  };
  /** @type {(event: On<HTMLInputElement>) => void} */
  const onInput = (event) => setTyped(event.currentTarget.value);
  const isConfirmed = typed === name || typed === visible(name);
  return html`
    <${Dialog}
      title=${html`Delete <${Name} text=${name} />`}
      submit="Delete tenant"
      danger
      disabled=${!isConfirmed}
      onSubmit=${remove}
    >
      <${Irreversible}>
        ${`This deletes the tenant with its users, keys and ${plural(filesOf(details), 'file')} (${formatBytes(bytes)}).`}
      <//>
      <${Field} label=${html`Type <code><${Name} text=${name} wrap /></code> to confirm`}>
        <input name="confirmation" autofocus autocomplete="off" autocapitalize="off" onInput=${onInput} />
      <//>
    <//>
  `;
};
