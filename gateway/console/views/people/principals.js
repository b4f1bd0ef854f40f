// What the views of users and groups have in common.

import { Notice } from '../../components/basics.js';
import { call } from '../../lib/api.js';
import { html } from '../../lib/preact.js';
import { me, session } from '../../lib/session.js';

/**
 * A user or a group.
 * @typedef {object} Principal
 * @property {string} tenant
 * @property {'user' | 'group'} kind
 * @property {string} name
 * @property {Api.Role} [role]
 * @property {boolean} [disabled]
 * @property {string | null} [created]
 */

/** A page of this size holds all of a tenant's users, groups or keys. */
export const ALL = 10_000;

export const ICONS = { user: 'user', group: 'users' };

/**
 * Returns the name that grants and memberships use.
 * @type {(who: Principal) => string}
 */
export const referenceTo = ({ kind, name }) => `${kind}:${name}`;

/** @type {(who: Principal) => boolean} */
export const isSelf = ({ tenant, kind, name }) => kind === 'user' && name === me().user && tenant === me().tenant_name;

/**
 * Returns references to a group's direct members.
 * @type {(tenant: string, name: string, signal: AbortSignal) => Promise<string[]>}
 */
export async function membersOf(tenant, name, signal) {
  const found = [];
  let after = '';
  do {
    const query = { tenant, after, limit: ALL };
    const page = await call('GET groups/{name}/members', { params: { name }, query, signal });
    found.push(...page.members.map(({ member }) => member));
    after = page.next ?? '';
  } while (after);
  return found;
}

/**
 * Returns a notice if the session has a temporary or an issuer's token, with which the server refuses both.
 * @type {() => View}
 */
export const keyRequirement = () =>
  /^(hayt_|eyJ)/.test(session.value?.token ?? '')
    ? html`<${Notice}
        >This session cannot create keys or add identities, which would outlast it. Sign in with a key's token, or ask
        an administrator.<//
      >`
    : null;
