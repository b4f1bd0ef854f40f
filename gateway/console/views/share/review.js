// The access review: who can open an entry, and what a user can open.

import { Badge, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { Pager } from '../../components/table.js';
import { call } from '../../lib/api.js';
import { capitalize, formatTime } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { usePages } from '../../lib/query.js';
import { AccessRow, withoutKind } from './parts.js';
import { creatorOf } from './public-link.js';

/** @typedef {{ icon: import('./parts.js').IconName, name: string, details?: (string | false | null)[] }} Subject */

/** @type {(item: Api.AccessItem) => string} */
function reasonOf({ reason, via, public_link: link }) {
  switch (reason) {
    case 'role':
      return `Role: ${via}`;
    case 'grant':
      return via ? `Granted to ${withoutKind(via)}` : 'Granted directly';
    case 'group':
      return via ? `Through the group ${withoutKind(via)}` : 'Through a group';
    case 'link':
      return link ? 'Public link' : `Link to ${via}`;
    case 'namespace':
      return 'Member of the shared namespace';
    case 'policy':
      return 'Bucket policy or ACL';
    default:
      return `Through the ${via ?? reason}`;
  }
}

/** @type {(item: Api.AccessItem) => Subject} */
function readerOf({ who, tenant, principal, admits_users: admitsUsers, public_link: link }) {
  if (link) {
    const details = ['Anyone with the link', `Creator: ${creatorOf(link)}`];
    return { icon: 'link', name: link.label || 'Link without a label', details };
  }
  switch (who.split(':')[0]) {
    case 'user':
      return { icon: 'user', name: withoutKind(who), details: [`User of ${tenant}`] };
    case 'key':
      return { icon: 'key-round', name: withoutKind(who), details: [`Key of ${tenant}`] };
    case 'tenant': {
      const covered = admitsUsers
        ? 'Its managers, its own keys and any users it admits, who are not listed here'
        : 'Its managers and its own keys';
      return { icon: 'building', name: tenant ?? who, details: [covered] };
    }
    case 'principal':
      return { icon: 'user', name: tenant ?? who, details: [`Key, user or group ${principal?.slice(0, 8)}`] };
    case 'everybody':
      return { icon: 'globe', name: tenant ? `All accounts of ${tenant}` : 'All accounts' };
    case 'anonymous':
      return { icon: 'globe', name: 'Anyone, without an account' };
    default:
      return { icon: 'shield', name: capitalize(who) };
  }
}

/** @type {(item: Api.AccessItem, subject: Subject, reason: string) => View} */
function accessRow({ permission, condition, expires_at: end }, { icon, name, details = [] }, reason) {
  const all = [...details, reason, end && `Expires ${formatTime(end)}`, condition && capitalize(condition)];
  return html`<${AccessRow} icon=${icon} name=${name} details=${all}>
    ${condition && html`<${Badge} tone="warn">Conditional<//>`}<${Badge}>${capitalize(permission)}<//>
  <//>`;
}

/** @type {(pages: import('../../lib/query.js').Pages<Api.AccessItem>, row: (item: Api.AccessItem) => View) => View} */
function accessList(pages, row) {
  const empty = html`<p class="muted">${pages.previous || pages.next ? 'Nothing on this page.' : 'No access.'}</p>`;
  /** @type {(items: Api.AccessItem[]) => View} */
  const list = (items) =>
    items.length > 0
      ? html`<ul class="access-list">
          ${items.map(row)}
        </ul>`
      : empty;
  return html`${loaded(pages, list)}<${Pager} pages=${pages} />`;
}

/** @type {(props: { path: string }) => View} */
export const ReadersDialog = ({ path }) => {
  const pages = usePages(
    (/** @type {string | undefined} */ after, signal) =>
      call('GET permissions/readers', { query: { path, after }, signal }),
    [path],
  );
  /** @type {(item: Api.AccessItem) => View} */
  const row = (item) =>
    accessRow(item, readerOf(item), reasonOf(item) + (item.reason === 'role' ? '' : `, on /${item.path}`));
  return html`
    <${Dialog} size="wide" title="Who can open this?">
      <p><${Name} text=${path} wrap /></p>
      ${accessList(pages, row)}
      <small>
        ${path.endsWith('/') && 'Access that is given only below this folder is not listed. '}Presigned URLs and
        temporary credentials have at most the access of their creator.
      </small>
    <//>
  `;
};

/** @type {(user: { tenant: string, name: string }) => import('../../lib/query.js').Pages<Api.AccessItem>} */
export const useReachable = ({ tenant, name }) =>
  usePages(
    (/** @type {string | undefined} */ after, signal) =>
      call('GET permissions/reachable', { query: { tenant, principal: `user:${name}`, after }, signal }),
    [tenant, name],
  );

/** @type {(props: { user: { tenant: string, name: string, disabled?: boolean } }) => View} */
export const Reachable = ({ user }) => {
  /** @type {(item: Api.AccessItem) => View} */
  const row = (item) => {
    const name = `/${item.path}`;
    return accessRow(item, { icon: name.endsWith('/') ? 'folder' : 'file', name }, reasonOf(item));
  };
  const omitted = 'ACLs of single objects, and what other organisations share with all accounts, are not listed.';
  return html`
    <section class="share-section">
      <h3>What can this user open?</h3>
      ${accessList(useReachable(user), row)}
      <small>${user.disabled ? 'The user is disabled.' : omitted}</small>
    </section>
  `;
};
