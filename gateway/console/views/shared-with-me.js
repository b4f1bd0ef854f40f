// What others have shared with the caller: invitations, permissions, namespaces, shares and links.

import { Badge, Button, Name } from '../components/basics.js';
import { Dialog, openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { table } from '../components/table.js';
import { call } from '../lib/api.js';
import { capitalize, visible } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { linkTo } from '../lib/router.js';
import { managesTenant, me } from '../lib/session.js';
import { AddLinkDialog } from './share/add-link-dialog.js';
import { ImportDialog } from './share/import-dialog.js';
import { AccessRow, ActionButton, IconLabel, canWrite, formatExpiry, withoutKind } from './share/parts.js';
import { useSharedItems } from './share/shared-items.js';

/** @typedef {import('../components/table.js').Column<Api.SharedItem>} Column */

const canAccept = () => managesTenant() && canWrite();

/** @type {(name: string) => Promise<unknown>} */
const leave = (name) => call('POST namespaces/{name}/leave', { params: { name } });

/** @type {(props: { name: string }) => View} */
const LeaveDialog = ({ name }) => html`
  <${Dialog}
    danger
    title=${html`Leave <${Name} text=${name} />`}
    submit="Leave namespace"
    onSubmit=${() => leave(name)}
  >
    <p>Your whole tenant loses access until an owner invites it again. The files stay in the namespace.</p>
  <//>
`;

/** @type {(item: Api.SharedItem) => View} */
function invitation({ name, permission, invited_by: owners = [] }) {
  const sender = owners.length > 0 && `From its ${owners.length > 1 ? 'owners' : 'owner'} ${owners.join(', ')}`;
  const join = () => call('POST namespaces/{name}/join', { params: { name } });
  const actions = html`
    <${ActionButton} label=${visible(`Decline ${name}`)} run=${() => leave(name)} success="Invitation declined."
      >Decline<//
    >
    <${ActionButton} kind="primary" label=${visible(`Accept ${name}`)} run=${join} success=${`Joined /shared/${name}`}
      >Accept<//
    >
  `;
  return html`<${AccessRow}
    key=${name}
    icon="mail"
    name=${name}
    details=${[sender, `Join this shared namespace as ${permission}`]}
    >${canAccept() && actions}<//
  >`;
}

/** @type {(item: Api.SharedItem) => View} */
function nameCell({ kind, type, name, path, owner }) {
  const base = type === 'directory' ? 'folder' : 'file';
  const icon = kind === 'namespace' ? 'folder-sync' : kind === 'link' ? `${base}-symlink` : base;
  const text = (kind === 'link' && path) || name || `All files of ${owner}`;
  return html`<${IconLabel} icon=${icon} text=${text} href=${path && linkTo('files', path)} />`;
}

/** @type {(item: Api.SharedItem) => string} */
function recipientOf({ via }) {
  if (via?.startsWith('group:')) return `Group ${withoutKind(via)}`;
  return via === 'direct' ? 'You' : via === 'everybody' ? 'Everybody' : managesTenant() ? 'Your tenant' : 'You';
}

/** @type {(item: Api.SharedItem) => View} */
function actionOf(item) {
  const { kind, name, owner, path } = item;
  /** @type {(text: string, label: string, dialog: View) => View} */
  const button = (text, label, dialog) =>
    html`<${Button} small label=${visible(label)} onClick=${() => openDialog(dialog)}>${text}<//>`;
  if (!canAccept()) return null;
  if (kind === 'share') return button('Import', `Import ${name}`, html`<${ImportDialog} share=${item} />`);
  if (kind === 'namespace') return button('Leave', `Leave ${name}`, html`<${LeaveDialog} name=${name} />`);
  if (!path || !owner || owner === me().tenant_name) return null;
  return button(
    'Add link',
    `Add link to ${name || owner}`,
    html`<${AddLinkDialog} source=${path} name=${name || owner} />`,
  );
}

/** @type {Record<string, Column>} */
const COLUMNS = {
  name: { title: 'Name', cell: nameCell },
  owner: {
    title: 'Owner',
    width: '11rem',
    cell: ({ owner }) => (owner ? html`<${Name} text=${owner} />` : html`<span class="muted">Shared namespace</span>`),
  },
  recipient: {
    title: 'Shared with',
    width: '10rem',
    optional: true,
    cell: (item) => html`<${Name} text=${recipientOf(item)} />`,
  },
  access: { title: 'Access', width: '6.5rem', cell: ({ permission }) => html`<${Badge}>${capitalize(permission)}<//>` },
  password: {
    title: 'Needs',
    width: '16.5rem',
    optional: true,
    cell: ({ password }) => (password ? 'Reference and password' : 'Reference'),
  },
  target: {
    title: 'Points to',
    width: '27.5rem',
    optional: true,
    cell: ({ target }) => html`<${Name} text=${target ?? ''} />`,
  },
  expiry: { title: 'Expires', width: '11rem', cell: (item) => formatExpiry(item.expires_at) },
  actions: { title: 'Actions', width: '7rem', kind: 'actions', cell: actionOf },
};

/**
 * A table that grows while the search continues.
 * @type {(props: { title: string, description: string, items: import('./share/shared-items.js').SharedItems,
 *   columns: Column[], empty: View }) => View}
 */
const Section = ({ title, description, items, columns, empty }) => {
  const { isSearching, searchFurther } = items;
  const isPartial = isSearching || Boolean(searchFurther);
  /** @type {(item: Api.SharedItem) => string} */
  const key = (item) => JSON.stringify(item);
  const progress = html`
    <div class="pager" role="status">
      <span class="muted">${isSearching ? 'Searching…' : 'There may be more.'}</span>
      ${searchFurther && html`<${Button} small onClick=${searchFurther}>Search further<//>`}
    </div>
  `;
  return html`
    <${Card} flush title=${title} description=${description}>
      ${loaded(
        items,
        (rows) =>
          html`${table(rows, { label: title, columns, key, empty: !isPartial && empty })}${isPartial && progress}`,
      )}
    <//>
  `;
};

/** @type {() => View} */
export const SharedWithMe = () => {
  // Finding shares and links can take long, so each has its own request.
  const quick = useSharedItems('invitation,namespace,grant');
  const shares = useSharedItems('share', canAccept());
  const links = useSharedItems('link');
  const invitations = quick.data?.filter(({ kind }) => kind === 'invitation') ?? [];
  const usable = quick.data?.filter(({ kind }) => kind !== 'invitation').sort((a, b) => a.name.localeCompare(b.name));
  const { name, owner, recipient, access, password, target, expiry, actions } = COLUMNS;
  const importButton = html`<${Button} icon="download" onClick=${() => openDialog(html`<${ImportDialog} />`)}
    >Import a share<//
  >`;
  return html`
    <${Page} title="Shared with me" actions=${canAccept() && importButton}>
      ${
        invitations.length > 0 &&
        html`<${Card} flush title="Invitations"
          ><ul class="access-list padded">
            ${invitations.map(invitation)}
          </ul><//
        >`
      }
      <${Section}
        title="Files and folders"
        description="Originals and shared namespaces that you can open."
        items=${{ ...quick, data: usable }}
        columns=${[name, owner, recipient, access, expiry, actions]}
        empty=${html`<${Empty} icon="inbox" title="No files are shared with you"
          >They appear here when their owner grants you access.<//
        >`}
      />
      ${
        canAccept() &&
        html`<${Section}
          title="Shares"
          description="Files and folders that you can import with a reference from their owner."
          items=${shares}
          columns=${[name, owner, password, expiry, actions]}
          empty=${html`<p class="empty muted">No shares are addressed to your tenant.</p>`}
        />`
      }
      ${
        (managesTenant() || Boolean(links.data?.length)) &&
        html`<${Section}
          title="Links"
          description="Paths in your files that point to other tenants’ files."
          items=${links}
          columns=${[name, owner, target, { ...access, width: '7rem' }]}
          empty=${html`<p class="empty muted">Your files contain no links.</p>`}
        />`
      }
    <//>
  `;
};
