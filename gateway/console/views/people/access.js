// The permissions of a user or group within its tenant.

import { Badge, Field, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { ApiError, call, send } from '../../lib/api.js';
import { enteredName } from '../../lib/entered.js';
import { capitalize, formatTime } from '../../lib/format.js';
import { parentOf } from '../../lib/paths.js';
import { html, useId, useState } from '../../lib/preact.js';
import { useQuery, useSettled } from '../../lib/query.js';
import { me } from '../../lib/session.js';
import { createGrant, grantKey, tenantGrants } from '../share/grants.js';
import { AccessRow, InlineForm, LevelField, hasPassed, locate, withoutKind } from '../share/parts.js';
import { RevokeGrant } from '../share/permission.js';
import { Reachable, useReachable } from '../share/review.js';
import { membersOf, referenceTo } from './principals.js';

/** @typedef {import('./principals.js').Principal} Principal */

/** The members of each group take a request of their own. */
const GROUPS_MAX = 100;

/**
 * Finds the grants to a principal. The access review does not cover groups, so for a group this adds the grants to
 * everybody and to the groups that contain it at any depth.
 * @type {(who: Principal, signal: AbortSignal) => Promise<{ grants: Api.Grant[], isComplete: boolean }>}
 */
async function loadGrants(who, signal) {
  const { grants: all, isComplete } = await tenantGrants(who.tenant, signal);
  all.sort((a, b) => a.path.localeCompare(b.path));
  if (who.kind === 'user') return { grants: all.filter(({ to }) => to === referenceTo(who)), isComplete };
  /** @type {(reference: string) => boolean} */
  const isGroup = (reference) => reference.startsWith('group:');
  const groups = new Set(all.map(({ to }) => to).filter(isGroup));
  /** @type {Map<string, string[]>} */
  const members = new Map();
  // Both loops also visit what they add to their set.
  for (const group of groups) {
    if (members.size === GROUPS_MAX) break;
    const found = await membersOf(who.tenant, withoutKind(group), signal);
    members.set(group, found);
    found.filter(isGroup).forEach((inner) => groups.add(inner));
  }
  const covering = new Set([referenceTo(who), 'everybody']);
  for (const inner of covering) members.forEach((found, group) => found.includes(inner) && covering.add(group));
  const grants = all.filter(({ to }) => covering.has(to));
  return { grants, isComplete: isComplete && members.size === groups.size };
}

/** @type {(path: string) => string} */
const absolute = (path) => `/${path}`.replace(/\/+/g, '/');

/** @type {(props: { who: Principal }) => View} */
const GrantForm = ({ who }) => {
  const [text, setText] = useState('');
  const [missing, setMissing] = useState(/** @type {{ text: string, folder: string } | null} */ (null));
  const listId = useId();
  const root = who.tenant === me().tenant_name ? '' : `/tenant:${who.tenant}`;
  const typed = absolute(text.trimStart());
  const parent = useSettled(typed.endsWith('/') ? typed : parentOf(typed));
  // These are only suggestions, so the first page is enough.
  const listing = useQuery((signal) => call('GET list/{path}', { params: { path: root + parent }, signal }), [parent]);
  const folders = listing.data?.entries.filter(({ type }) => type === 'directory' || type === 'mount');
  const isMissing = missing?.text === text;

  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const grant = async ({ permission }) => {
    if (!text.trim()) throw new Error('Enter a folder, or / for all files.');
    const folder = absolute(await enteredName(text, root));
    const path = root + folder;
    if (isMissing) {
      await send('PUT files/{path}', { params: { path: path.replace(/\/?$/, '/') } });
      setMissing(null);
    }
    try {
      await createGrant({ path, to: referenceTo(who), permission });
    } catch (error) {
      if (isMissing || !(error instanceof ApiError && error.status === 404)) throw error;
      return setMissing({ text, folder });
    }
    setText('');
  };
  return html`
    <${InlineForm}
      submit=${isMissing ? 'Create folder and grant' : 'Grant access'}
      hint="Covers everything in the folder. Enter / for all files."
      onSubmit=${grant}
    >
      <div class="fields">
        <${Field} label="Folder">
          <input
            required
            autofocus
            autocapitalize="off"
            list=${listId}
            value=${text}
            onInput=${(/** @type {On<HTMLInputElement>} */ event) => setText(event.currentTarget.value)}
          />
        <//>
        <${LevelField} />
      </div>
      <datalist id=${listId}>${folders?.map(({ name }) => html`<option value="${parent}${name}/" />`)}</datalist>
      ${
        isMissing &&
        html`<div role="alert">
          <${Notice} tone="warn"><${Name} text=${missing.folder} wrap /> does not exist yet.<//>
        </div>`
      }
    <//>
  `;
};

/** @type {(props: { who: Principal }) => View} */
const Grants = ({ who }) => {
  const query = useQuery((signal) => loadGrants(who, signal), [who]);
  /** @type {(grant: Api.Grant) => View} */
  const row = (grant) => {
    const { to, expires_at: end } = grant;
    const [path, isDirect] = [locate(`/${grant.path}`).inner, to === referenceTo(who)];
    const details = [
      !isDirect && (to === 'everybody' ? 'Granted to everybody' : `Through the group ${withoutKind(to)}`),
      end && `${hasPassed(end) ? 'Expired' : 'Expires'} ${formatTime(end)}`,
    ];
    return html`
      <${AccessRow}
        key=${grantKey(grant)}
        icon=${path.endsWith('/') ? 'folder' : 'file'}
        name=${path}
        details=${details}
      >
        <${Badge}>${capitalize(grant.permission)}<//>
        ${isDirect && html`<${RevokeGrant} grant=${grant} />`}
      <//>
    `;
  };
  return loaded(
    query,
    ({ grants, isComplete }) => html`
      <ul class="access-list">
        ${grants.map(row)}
      </ul>
      ${
        isComplete
          ? grants.length === 0 && html`<small>Nothing yet.</small>`
          : html`<${Notice}
              >This tenant has too many permissions to list all. Choose Share on a folder to see its own.<//
            >`
      }
    `,
  );
};

/** @type {(props: { who: Principal }) => View} */
export const AccessTab = ({ who }) =>
  who.role === 'manager'
    ? html`<${Notice}>A manager can read and change all of the tenant's files.<//><${Reachable} user=${who} />`
    : html`
        <${GrantForm} who=${who} />
        <section class="share-section">
          <h3>${who.kind === 'user' ? 'Own permissions' : 'Has access to'}</h3>
          <${Grants} who=${who} />
        </section>
        ${who.kind === 'user' && html`<${Reachable} user=${who} />`}
      `;

/**
 * Offers the next step if a user can open nothing.
 * @type {(props: { who: Principal }) => View}
 */
export const NoAccessNotice = ({ who }) => {
  const { data, next } = useReachable(who);
  if (data?.length !== 0 || next) return null;
  const title = html`Access for <${Name} text=${who.name} />`;
  const open = () => openDialog(html`<${Dialog} title=${title} size="wide"><${AccessTab} who=${who} /><//>`);
  return html`<${Notice}>
    <div class="row spread">
      <span><${Name} text=${who.name} wrap /> cannot open any folders yet.</span>
      <button type="button" class="record-link" onClick=${open}>Choose folders</button>
    </div>
  <//>`;
};
