// Everything that the caller's tenant has shared: permissions, shares and the namespaces that it owns.

import { Badge, Button, Name, Notice } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty, loaded } from '../components/states.js';
import { Pager, pagedTable } from '../components/table.js';
import { call } from '../lib/api.js';
import { capitalize, visible } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { usePages, useQuery } from '../lib/query.js';
import { linkTo } from '../lib/router.js';
import { grantKey } from './share/grants.js';
import { DeleteNamespaceDialog, MemberList, MembersDialog, formatContents } from './share/namespace.js';
import { IconLabel, canWrite, formatExpiry, hasPassed } from './share/parts.js';
import { RevokeGrant, granteeOf, s3Row } from './share/permission.js';
import { RevokeShare, ShareState, formatImports, missingNotice, recipientsOf } from './share/reference.js';

const SHARES_PER_PAGE = 50;
/** The members of each namespace take a request of their own. */
const NAMESPACES_PER_PAGE = 20;

/** @type {(item: { path: string, missing?: boolean }) => View} */
function pathCell(item) {
  // A grant on a namespace's mount has no final slash.
  const path = `/${item.path}`.replace(/^\/shared\/[^/]+$/, '$&/');
  return html`<${IconLabel}
    icon=${path.endsWith('/') ? 'folder' : 'file'}
    text=${path}
    href=${item.missing ? undefined : linkTo('files', path)}
  />`;
}

/** @type {() => View} */
const Permissions = () => {
  const pages = usePages(async (/** @type {string | undefined} */ after, signal) => {
    const { permissions, next } = await call('GET permissions', { query: { after }, signal });
    return { items: permissions.sort((a, b) => a.path.localeCompare(b.path)), next };
  }, []);
  /** @type {(grant: Api.Grant) => View} */
  const grantee = (grant) => {
    const { icon, name, kind } = granteeOf(grant);
    return html`<div class="line">
      <${IconLabel} icon=${icon} text=${name} />${
        grant.to !== 'everybody' && html`<small class="grantee-kind">${kind}</small>`
      }
    </div>`;
  };
  const list = pagedTable(pages, {
    label: 'Permissions',
    key: grantKey,
    columns: [
      { title: 'Path', cell: pathCell },
      { title: 'Shared with', cell: grantee },
      { title: 'Access', width: '7rem', cell: (grant) => html`<${Badge}>${capitalize(grant.permission)}<//>` },
      {
        title: 'Expires',
        width: '11rem',
        cell: ({ expires_at: time }) => (hasPassed(time) ? 'Expired' : formatExpiry(time)),
      },
      {
        title: 'Actions',
        width: '6.5rem',
        kind: 'actions',
        cell: (grant) => html`<${RevokeGrant} grant=${grant} />`,
      },
    ],
    empty: html`<${Empty} icon="users" title="No permissions granted"
      >Choose Share on a file or folder to give others access.<//
    >`,
  });
  return html`<${Card} flush title="Permissions" description="Access to your originals.">${list}<//>`;
};

/** @type {() => View} */
const S3Rules = () => {
  const s3 = useQuery((signal) => call('GET permissions', { signal }), []).data?.s3;
  if (!s3 || (s3.complete && s3.rules.length === 0)) return null;
  return html`<${Card} title="Bucket policies and ACLs" description="Policies are under Bucket settings. ACLs need S3.">
    <ul class="access-list">
      ${s3.rules.map(s3Row)}
    </ul>
    ${!s3.complete && html`<${Notice}>Some are not listed. Choose Share on a bucket to see its own.<//>`}
  <//>`;
};

/** @type {() => View} */
const ShareTable = () => {
  const pages = usePages(async (/** @type {string | undefined} */ after, signal) => {
    const { shares, next } = await call('GET shares', { query: { after, limit: SHARES_PER_PAGE }, signal });
    return { items: shares.sort((a, b) => a.path.localeCompare(b.path)), next };
  }, []);
  const notice = missingNotice(pages.data);
  const list = pagedTable(pages, {
    label: 'Shares',
    key: (share) => share.id,
    columns: [
      { title: 'Path', cell: pathCell },
      { title: 'Recipients', cell: (share) => html`<${Name} text=${recipientsOf(share)} />` },
      { title: 'Imports', width: '5rem', optional: true, cell: formatImports },
      {
        title: 'If revoked',
        width: '10.5rem',
        cell: (share) => (share.on_revoke === 'keep' ? 'Imports readable' : 'Imports unreadable'),
      },
      { title: 'State', width: '10rem', cell: (share) => html`<${ShareState} share=${share} />` },
      { title: 'Expires', width: '11rem', optional: true, cell: (share) => formatExpiry(share.expires_at) },
      { title: 'Actions', width: '6.5rem', kind: 'actions', cell: (share) => html`<${RevokeShare} share=${share} />` },
    ],
    empty: html`<${Empty} icon="share-2" title="No shares">Choose Share on a file or folder, then “Send a copy”.<//>`,
  });
  return html`${notice && html`<div class="card-body">${notice}</div>`}${list}`;
};

/** @type {() => View} */
const Shares = () => html`
  <${Card} flush title="Shares" description="Files and folders that other tenants can import with a reference.">
    ${canWrite() ? html`<${ShareTable} />` : html`<p class="empty muted">A read-only key cannot list shares.</p>`}
  <//>
`;

/** @type {(namespace: Api.Namespace) => View} */
function namespaceSection(namespace) {
  const remove = {
    text: 'Delete namespace',
    icon: 'trash',
    danger: true,
    run: () => openDialog(html`<${DeleteNamespaceDialog} namespace=${namespace} />`),
  };
  const actions = html`
    <${Button}
      small
      icon="plus"
      label=${visible(`Invite a tenant to ${namespace.name}`)}
      onClick=${() => openDialog(html`<${MembersDialog} namespace=${namespace} />`)}
      >Invite<//
    >
    <${Menu} label=${visible(`Actions for ${namespace.name}`)} items=${[remove]} />
  `;
  return html`
    <section key=${namespace.id} class="namespace">
      <div class="line">
        <h3>
          <${IconLabel} icon="folder-sync" text=${namespace.name} href=${linkTo('files', `${namespace.path}/`)} />
        </h3>
        <small>${formatContents(namespace)}</small>
        ${canWrite() && actions}
      </div>
      <${MemberList} namespace=${namespace} />
    </section>
  `;
}

/** @type {() => View} */
const Namespaces = () => {
  const pages = usePages(async (/** @type {string | undefined} */ after, signal) => {
    const { namespaces, next } = await call('GET namespaces', { query: { after, limit: NAMESPACES_PER_PAGE }, signal });
    const owned = namespaces.filter(({ joined, permission }) => joined && permission === 'owner');
    const items = await Promise.all(
      owned.map(({ name }) => call('GET namespaces/{name}', { params: { name }, signal })),
    );
    return { items, next };
  }, []);
  const empty = html`<${Empty} icon="folder-sync" title=${pages.number > 1 ? 'No more namespaces' : 'No namespaces'}
    >Choose Share on a file or folder, then “Joint folder”.<//
  >`;
  return html`
    <${Card} flush title="Namespaces" description="Common folders that your tenant owns, and their members.">
      <div>${loaded(pages, (namespaces) => (namespaces.length > 0 ? namespaces.map(namespaceSection) : empty))}</div>
      <${Pager} pages=${pages} />
    <//>
  `;
};

/** @type {() => View} */
export const SharedByMe = () => html`
  <${Page}
    title="Shared by me"
    description="Who can reach your tenant’s files. Links that need no account are under Public links."
  >
    <${Permissions} /><${S3Rules} /><${Shares} /><${Namespaces} />
  <//>
`;
