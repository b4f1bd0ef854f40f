// Granting, listing and revoking permissions on a path.

import { Badge, Button, Field, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { ApiError, call } from '../../lib/api.js';
import { capitalize, formatTime, visible } from '../../lib/format.js';
import { nameOf } from '../../lib/paths.js';
import { html, useId, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { managesTenant, me } from '../../lib/session.js';
import { createGrant, grantKey, revokeGrant } from './grants.js';
import {
  AccessRow,
  ActionButton,
  ExpiryField,
  InlineForm,
  LevelField,
  Options,
  canWrite,
  expiryOf,
  hasPassed,
  locate,
  withoutKind,
} from './parts.js';
import { ReadersDialog } from './review.js';

/** @type {Record<string, import('./parts.js').IconName>} */
const ICONS = { tenant: 'building', user: 'user', group: 'users', everybody: 'globe' };

/** @type {Record<string, { title: string, field: string, hint: string }>} */
const KINDS = {
  user: { title: 'A person', field: 'User name', hint: 'For someone without an account, create a public link.' },
  group: { title: 'A group', field: 'Group name', hint: 'Covers the group’s current and future members.' },
  tenant: {
    title: 'An organisation',
    field: 'Organisation name',
    hint: 'Another tenant of this server. Covers its managers and its own keys.',
  },
  everybody: {
    title: 'All accounts',
    field: 'Name',
    hint: 'Everyone who can sign in can read, also in other organisations.',
  },
};

const MEMBER_HINT = 'A member of the shared namespace. Covers its managers, its own keys and any users it admits.';

/**
 * Describes whom a grant covers.
 * @param {Api.Grant} grant
 * @returns {{ icon: import('./parts.js').IconName, name: string, kind: string }}
 */
export function granteeOf({ to, principal }) {
  const [kind] = to.split(':');
  const icon = ICONS[kind] ?? 'user';
  if (kind === 'everybody') return { icon, name: 'Everybody', kind: 'All accounts' };
  const title = kind === 'tenant' ? 'Organisation' : capitalize(kind);
  const isRestricted = kind === 'tenant' && principal;
  return {
    icon,
    name: withoutKind(to),
    kind: isRestricted ? `Key, user or group ${principal.slice(0, 8)}` : title,
  };
}

/** @type {(props: { grant: Api.Grant, inheritedBy: string }) => View} */
const RevokeInheritedDialog = ({ grant, inheritedBy }) => {
  const { tenant, inner } = locate(`/${grant.path}`);
  const folder = html`<${Name} text=${inner} wrap />`;
  const contents = inner === '/' ? html`all files of <${Name} text=${tenant} wrap />` : 'everything in that folder';
  return html`
    <${Dialog} danger title=${html`Revoke access to ${folder}`} submit="Revoke" onSubmit=${() => revokeGrant(grant)}>
      <p>This permission is on the folder <strong>${folder}</strong>.</p>
      <p>
        <strong><${Name} text=${granteeOf(grant).name} wrap /></strong> loses it for ${contents}, not only for${' '}
        <${Name} text=${nameOf(inheritedBy)} wrap />.
      </p>
    <//>
  `;
};

/**
 * `inheritedBy` is the path for which the grant is listed, if the grant is on a folder above it.
 * @type {(props: { grant: Api.Grant, inheritedBy?: string }) => View}
 */
export const RevokeGrant = ({ grant, inheritedBy }) => {
  if (!canWrite()) return null;
  const label = visible(`Revoke ${grant.permission} access of ${granteeOf(grant).name} to /${grant.path}`);
  const confirm = () => openDialog(html`<${RevokeInheritedDialog} grant=${grant} inheritedBy=${inheritedBy} />`);
  return inheritedBy
    ? html`<${Button} small label=${label} onClick=${confirm}>Revoke<//>`
    : html`<${ActionButton} label=${label} run=${() => revokeGrant(grant)}>Revoke<//>`;
};

/**
 * Returns the names to suggest. Only administrators and managers may list them.
 * @param {string} kind
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<{ name: string }[]>}
 */
async function suggestions(kind, path, signal) {
  const { tenant, isOwn } = locate(path);
  const { administrator, manager } = me();
  if (kind === 'tenant' && administrator) {
    return (await call('GET tenants', { signal })).tenants.filter(({ name }) => name !== tenant);
  }
  if (!administrator && !(manager && isOwn)) return [];
  if (kind === 'user') return (await call('GET users', { query: { tenant }, signal })).users;
  if (kind === 'group') return (await call('GET groups', { query: { tenant }, signal })).groups;
  return [];
}

/** @type {(props: { path: string, kinds: string[], isInNamespace: boolean }) => View} */
const GrantForm = ({ path, kinds, isInNamespace }) => {
  const [chosen, setKind] = useState('');
  const [name, setName] = useState('');
  const kind = kinds.includes(chosen) ? chosen : kinds[0];
  const isEverybody = kind === 'everybody';
  const hint = isInNamespace && kind === 'tenant' ? MEMBER_HINT : KINDS[kind].hint;
  const listId = useId();
  const { data: names = [] } = useQuery((signal) => suggestions(kind, path, signal), [kind, path]);
  /** @type {(fields: import('./parts.js').Fields, form: HTMLFormElement) => Promise<void>} */
  const grant = async (fields, form) => {
    const to = isEverybody ? kind : `${kind}:${name.trim()}`;
    const { permission, earlier } = fields;
    await createGrant({ path, to, permission, expires_at: expiryOf(fields), include_earlier: Boolean(earlier) });
    // The next grantee must not get them by accident.
    form.earlier.checked = false;
    setName('');
  };
  return html`
    <${InlineForm} submit="Grant access" hint=${hint} onSubmit=${grant}>
      <div class="fields share-fields">
        <${Field} label="Share with">
          <select
            name="kind"
            value=${kind}
            onChange=${(/** @type {On<HTMLSelectElement>} */ event) => setKind(event.currentTarget.value)}
          >
            <${Options} options=${kinds.map((value) => [value, KINDS[value].title])} />
          </select>
        <//>
        <${Field} label=${KINDS[kind].field}>
          <input
            name="name"
            required
            autofocus
            autocapitalize="off"
            list=${listId}
            disabled=${isEverybody}
            value=${isEverybody ? '' : name}
            onInput=${(/** @type {On<HTMLInputElement>} */ event) => setName(event.currentTarget.value)}
          />
        <//>
        <${LevelField} viewerOnly=${isEverybody} />
        <${ExpiryField} />
      </div>
      <datalist id=${listId}>${names.map((item) => html`<option value=${item.name} />`)}</datalist>
      <div>
        <label class="line"
          ><input type="checkbox" name="earlier" value="true" />Include earlier snapshots and trash</label
        >
        <small>They can have files that were moved or deleted since.</small>
      </div>
    <//>
  `;
};

/** @type {Record<string, string>} */
const S3_SOURCES = {
  policy: 'Bucket policy',
  bucket_acl: 'Bucket ACL',
  object_acl: 'Object ACL',
  object_acls: 'Object ACLs',
};

/** @type {(rule: Api.S3AccessRule) => View} */
export const s3Row = ({ path, source, effect, to, actions, resources, conditional }) => html`
  <${AccessRow}
    icon=${to.startsWith('everyone') ? 'globe' : 'user'}
    name=${capitalize(to)}
    details=${[S3_SOURCES[source], actions, resources ?? `/${path}`, conditional && 'With conditions']}
  >
    <${Badge}>${effect === 'deny' ? 'Denied' : 'Allowed in S3'}<//>
  <//>
`;

/** @type {(props: { path: string, namespace?: Api.Namespace | null }) => View} */
export const PermissionTab = ({ path, namespace }) => {
  const grants = useQuery((signal) => call('GET permissions', { query: { path }, signal }), [path]);
  if (grants.error instanceof ApiError && grants.error.status === 403) {
    return html`<${Notice}>Only an owner of this file or folder can see and change who has access.<//>`;
  }
  /** @type {(other: string) => string} */
  const comparable = (other) => locate(other).inner.replace(/\/$/, '');
  // A tenant admits its own users to a namespace's root. Below it, the namespace's owners admit tenants.
  const namespaceKinds = comparable(path) === namespace?.path ? ['user', 'group'] : ['tenant'];

  /** @type {(grant: Api.Grant) => View} */
  const row = (grant) => {
    const { icon, name, kind } = granteeOf(grant);
    const source = comparable(`/${grant.path}`);
    const isMembership = source === namespace?.path && grant.to.startsWith('tenant:');
    const isInherited = source !== comparable(path);
    const origin = isMembership ? 'Member of the namespace' : isInherited && `Inherited from ${source}/`;
    const expiry =
      grant.expires_at && `${hasPassed(grant.expires_at) ? 'Expired' : 'Expires'} ${formatTime(grant.expires_at)}`;
    return html`
      <${AccessRow} key=${grantKey(grant)} icon=${icon} name=${name} details=${[kind, origin, expiry]}>
        <${Badge}>${capitalize(grant.permission)}<//>
        ${!isMembership && html`<${RevokeGrant} grant=${grant} inheritedBy=${isInherited ? path : undefined} />`}
      <//>
    `;
  };
  const ownsTree = namespace ? namespace.permission === 'owner' : locate(path).isOwn;
  const canReview = me().administrator || (managesTenant() && ownsTree);
  const review = () => openDialog(html`<${ReadersDialog} path=${path} />`);
  const owner = namespace
    ? html`<${AccessRow} icon="folder-sync" name=${namespace.name} details=${['Members of the shared namespace']} />`
    : html`<${AccessRow}
        icon="building"
        name=${locate(path).tenant}
        details=${['The organisation’s managers and its own keys']}
        ><${Badge}>Full access<//><//
      >`;
  const kinds = namespace ? namespaceKinds : Object.keys(KINDS);
  return html`
    ${canWrite() && html`<${GrantForm} path=${path} kinds=${kinds} isInNamespace=${Boolean(namespace)} />`}
    <section class="share-section">
      <div class="row spread">
        <h3>Permissions</h3>
        ${canReview && html`<${Button} small onClick=${review}>Who can open this?<//>`}
      </div>
      ${loaded(
        grants,
        ({ permissions, s3 }) => html`
          <ul class="access-list">
            ${owner}${permissions.map(row)}${s3?.rules.map(s3Row)}
          </ul>
          ${
            s3?.complete === false &&
            html`<${Notice}>Some bucket policies or ACLs are not listed. An owner of the bucket sees all.<//>`
          }
        `,
      )}
    </section>
  `;
};
