// A tenant's access keys.

import { Badge, Button, Name } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { call } from '../lib/api.js';
import { formatTime, visible } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { usePages } from '../lib/query.js';
import { me } from '../lib/session.js';
import { DisableKeyDialog, EnableKeyDialog, RevokeKeyDialog, RotateKeyDialog, isOwn } from './account/change-key.js';
import { CreateKeyDialog } from './account/create-key.js';
import { useTenant } from './account/tenant-picker.js';

const PAGE_SIZE = 50;

/** @type {(key: Api.Key) => boolean} */
const isExpired = (key) => key.expires_at !== null && Date.parse(key.expires_at) <= Date.now();

/** @type {(key: Api.Key) => boolean} */
const isInUse = (key) => key.user === null && isOwn(key);

/** @type {(key: Api.Key) => View} */
const nameCell = (key) => html`
  <div class="line">
    <strong class="line"><${Name} text=${key.name} /></strong>${
      isInUse(key) && html`<${Badge} tone="info">This session<//>`
    }
    ${key.disabled && html`<${Badge} tone="warn">Disabled<//>`}
  </div>
  ${key.access_key_id && html`<div class="mono muted key-id" title="S3 access key ID">${key.access_key_id}</div>`}
`;

/** @type {(key: Api.Key) => View} */
const lastUseCell = (key) => html`
  <div title="Updated about once an hour">${key.last_used ? formatTime(key.last_used) : 'No use recorded'}</div>
  <small>Created ${formatTime(key.created)}</small>
`;

/** @type {(key: Api.Key) => View} */
function expiryCell(key) {
  if (isExpired(key)) return html`<${Badge} tone="bad">Expired<//>`;
  const overlapEnd = key.replaced
    .map((old) => old.good_until)
    .sort()
    .at(-1);
  return html`
    <div class=${!key.expires_at && 'muted'}>${key.expires_at ? formatTime(key.expires_at) : 'Never'}</div>
    ${overlapEnd && html`<small>Old token: ${formatTime(overlapEnd)}</small>`}
  `;
}

/** @type {(tenant: string, key: Api.Key) => View} */
function actionsCell(tenant, key) {
  // Managers change only their users' keys.
  if (!me().administrator && key.user === null) return null;
  const [canRotate, canRevoke] = [!key.administrator && !isExpired(key), !isInUse(key)];
  if (!canRotate && !canRevoke) return null;
  /** @type {(dialog: unknown) => () => void} */
  const open = (dialog) => () => openDialog(html`<${dialog} tenant=${tenant} item=${key} />`);
  const items = [
    canRotate && { text: 'Rotate', icon: 'refresh-cw', run: open(RotateKeyDialog) },
    canRevoke && !key.disabled && { text: 'Disable', icon: 'ban', run: open(DisableKeyDialog) },
    Boolean(key.disabled) && { text: 'Enable', icon: 'circle-check', run: open(EnableKeyDialog) },
    canRevoke && { text: 'Revoke', icon: 'ban', run: open(RevokeKeyDialog), danger: true },
  ];
  return html`<${Menu} label="Actions for ${visible(key.name)}" items=${items} />`;
}

/** @type {() => View} */
export const Keys = () => {
  const [tenant, picker] = useTenant();
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const { keys, next } = await call('GET keys', { query: { tenant, after, limit: PAGE_SIZE }, signal });
      return { items: keys, next };
    },
    [tenant],
  );
  const create = () => openDialog(html`<${CreateKeyDialog} tenant=${tenant} />`);
  const actions = html`${picker}<${Button} kind="primary" icon="plus" onClick=${create}>Create key<//>`;
  const list = pagedTable(pages, {
    label: 'Access keys',
    key: (key) => key.name,
    empty: html`<${Empty} icon="key-round" title="No keys">Create a key to give a person or a program access.<//>`,
    columns: [
      { title: 'Key', cell: nameCell },
      {
        title: 'User',
        width: '15%',
        cell: ({ user, administrator }) =>
          user === null
            ? html`<span class="muted">${administrator ? 'Administrator' : 'Tenant key'}</span>`
            : html`<${Name} text=${user} />`,
      },
      { title: 'Access', width: '8.5rem', cell: (key) => (key.access === 'read' ? 'Read-only' : 'Read and write') },
      { title: 'Last used', width: '13rem', optional: true, cell: lastUseCell },
      { title: 'Expires', width: '22%', cell: expiryCell },
      { title: 'Actions', width: '3.75rem', kind: 'actions', cell: (key) => actionsCell(tenant, key) },
    ],
  });
  return html`
    <${Page} title="Access keys" description="Credentials for the console, the command line and S3." actions=${actions}>
      <div class="corner-actions"><${Card} flush>${list}<//></div>
    <//>
  `;
};
