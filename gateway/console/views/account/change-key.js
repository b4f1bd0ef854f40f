// The dialogs that rotate, disable, enable and revoke a key.

import { Field, Irreversible, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { ApiError, call } from '../../lib/api.js';
import { html } from '../../lib/preact.js';
import { isRotating, me, session } from '../../lib/session.js';
import { updateCredentials } from '../../lib/tabs.js';
import { TokenDialog } from './token-dialog.js';

/**
 * Whether the caller may be signed in with this key. All keys of a user have the user's ID, so the answer is certain
 * only for a tenant key.
 * @param {Api.Key} key
 * @returns {boolean}
 */
export const isOwn = (key) => key.id === me().principal;

/**
 * Continues the sign-in, in all of its tabs, with `token` if the rotation invalidated its token. Otherwise the
 * console would return to the sign-in page before it showed the new one.
 * @param {string} token
 * @returns {Promise<void>}
 */
async function keepSession(token) {
  const owner = session.value;
  await call('GET whoami').catch((error) => {
    const isRejected = error instanceof ApiError && error.status === 401;
    if (isRejected && owner && owner === session.value) updateCredentials(owner, { token, renewal: undefined });
  });
}

/** @type {(props: { tenant: string, item: Api.Key }) => View} */
export const RotateKeyDialog = ({ tenant, item }) => {
  const mayBeInUse = isOwn(item);
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const rotate = async ({ overlap }) => {
    const body = { overlap_s: Number(overlap) };
    isRotating.set(mayBeInUse);
    try {
      const issued = await call('POST keys/{name}/rotate', { params: { name: item.name }, query: { tenant }, body });
      if (mayBeInUse) await keepSession(issued.token);
      openDialog(html`<${TokenDialog} issued=${issued} />`);
    } finally {
      isRotating.set(false);
    }
  };
  return html`
    <${Dialog} title=${html`Rotate <${Name} text=${item.name} />`} submit="Rotate key" danger onSubmit=${rotate}>
      <p>The key gets a new token and a new S3 access key ID. Its permissions do not change.</p>
      ${
        mayBeInUse &&
        html`<${Notice} tone="warn"
          >You may be signed in with this key. If so, you will need the new token to sign in.<//
        >`
      }
      <${Field} label="The old token stops working" hint="So do its public links. After a leak, choose “Immediately”.">
        <select name="overlap" autofocus>
          <option value="0">Immediately</option>
          <option value="3600">In 1 hour</option>
          <option value="86400" selected>In 1 day</option>
          <option value="604800">In 7 days</option>
        </select>
      <//>
    <//>
  `;
};

/** @type {(props: { tenant: string, item: Api.Key }) => View} */
export const RevokeKeyDialog = ({ tenant, item }) => {
  const revoke = async () => {
    await call('DELETE keys/{name}', { params: { name: item.name }, query: { tenant } });
    toast(`Revoked ${item.name}.`);
  };
  return html`
    <${Dialog} title=${html`Revoke <${Name} text=${item.name} />`} submit="Revoke key" danger onSubmit=${revoke}>
      <${Irreversible}>Programs and people that use this key lose access immediately.<//>
      ${
        isOwn(item) &&
        html`<${Notice} tone="warn">This is one of your keys. You cannot revoke the one you are signed in with.<//>`
      }
    <//>
  `;
};

/** @type {(props: { tenant: string, item: Api.Key }) => View} */
export const DisableKeyDialog = ({ tenant, item }) => {
  const disable = async () => {
    await call('POST keys/{name}/disable', { params: { name: item.name }, query: { tenant } });
    toast(`Disabled ${item.name}.`);
  };
  return html`
    <${Dialog} title=${html`Disable <${Name} text=${item.name} />`} submit="Disable key" danger onSubmit=${disable}>
      <p>The key and its tokens, sessions and links stop working until you enable it again.</p>
    <//>
  `;
};

/** @type {(props: { tenant: string, item: Api.Key }) => View} */
export const EnableKeyDialog = ({ tenant, item }) => {
  const enable = async () => {
    await call('POST keys/{name}/enable', { params: { name: item.name }, query: { tenant } });
    toast(`Enabled ${item.name}.`);
  };
  return html`
    <${Dialog} title=${html`Enable <${Name} text=${item.name} />`} submit="Enable key" onSubmit=${enable}>
      <p>The key works again, unless it has expired or its user is disabled.</p>
    <//>
  `;
};
