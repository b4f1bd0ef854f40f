// Granting and revoking a permission, and reporting the access that remains.

import { toast } from '../../components/toasts.js';
import { ApiError, call } from '../../lib/api.js';
import { capitalize } from '../../lib/format.js';
import { locate, someOf } from './parts.js';

const GRANT_PAGES_MAX = 20;
const GRANTS_NAMED_MAX = 3;
/** Strongest first. */
const PERMISSIONS = ['owner', 'editor', 'viewer'];

/** @type {(grant: Api.Grant) => string} */
export const grantKey = ({ path, to, principal, permission, granted_at: time }) =>
  JSON.stringify([path, to, principal, permission, time]);

/**
 * Lists the grants in a tenant's tree, which needs access to all of it.
 * @type {(tenant: string, signal?: AbortSignal) => Promise<{ grants: Api.Grant[], isComplete: boolean }>}
 */
export async function tenantGrants(tenant, signal) {
  const grants = [];
  let after = '';
  for (let n = 0; n === 0 || (after && n < GRANT_PAGES_MAX); n++) {
    const page = await call('GET permissions', { query: { tenant, after }, signal });
    grants.push(...page.permissions);
    after = page.next ?? '';
  }
  return { grants, isComplete: !after };
}

/**
 * Returns the first of `permissions` that a grantee is known to have.
 * @type {(query: { path: string, to: string, principal?: string | null }, permissions: string[])
 *   => Promise<string | null>}
 */
async function firstAllowed(query, permissions) {
  for (const permission of permissions) {
    const check = await call('GET permissions/check', { query: { ...query, permission } }).catch(() => null);
    if (check?.allowed) return permission;
  }
  return null;
}

/**
 * @type {(body: { path: string, to: string, permission: string, expires_at?: string | null,
 *   include_earlier?: boolean }) => Promise<void>}
 */
export async function createGrant(body) {
  await call('POST permissions', { body });
  const { path, to, permission } = body;
  const stronger = await firstAllowed({ path, to }, PERMISSIONS.slice(0, PERMISSIONS.indexOf(permission)));
  if (!stronger) return toast('Permission granted.');
  toast(`Permission granted. ${capitalize(stronger)} access remains, because a permission replaces no other.`, 'bad');
}

/**
 * Describes the access that a grantee, or for a tenant any of its users, keeps at and below a revoked grant's path.
 * @type {(revoked: Api.Grant) => Promise<string[]>}
 */
async function describeRemaining(revoked) {
  const { to, principal } = revoked;
  const path = `/${revoked.path}`;
  const inherited = await call('GET permissions', { query: { path } });
  const isFolder = path.endsWith('/');
  const { tenant, inner } = locate(path);
  // The tenant's list omits the grants within shared namespaces.
  const canList = isFolder && !/^\/shared\/./.test(inner);
  const all = canList ? await tenantGrants(tenant).catch(() => null) : null;
  const below = all?.grants.filter((grant) => grant.path !== revoked.path && grant.path.startsWith(revoked.path));
  /** @type {(grant: Api.Grant) => boolean} */
  const concerns = (grant) =>
    grant.to === 'everybody' || (grant.to === to && (!principal || grant.principal === principal));
  /** @type {(grant: Api.Grant) => string} */
  const describe = (grant) => {
    const isRestricted = grant.principal && grant.to.startsWith('tenant:');
    return `${grant.permission} on /${grant.path} for ${isRestricted ? 'a key, user or group of ' : ''}${grant.to}`;
  };
  const kept = [...inherited.permissions, ...(below ?? [])].filter(concerns).map(describe);
  const strongest = await firstAllowed({ path, to, principal }, PERMISSIONS);
  const isExplained = inherited.permissions.some((grant) => concerns(grant) && grant.permission === strongest);
  return [
    kept.length > 0 && `Access remains: ${someOf(kept, GRANTS_NAMED_MAX)}.`,
    strongest && !isExplained && `${capitalize(strongest)} access remains through a group, a role or the organisation.`,
    isFolder && !all?.isComplete && 'Permissions below the folder may remain.',
    inherited.s3?.rules.some(({ effect }) => effect !== 'deny') && 'The bucket’s policy or ACLs may still give access.',
  ].filter((sentence) => typeof sentence === 'string');
}

/**
 * The API selects a grant by its path. Another entry may have taken that since the listing, so it is looked up first.
 * @type {(grant: Api.Grant) => Promise<void>}
 */
export async function revokeGrant(grant) {
  const { to, principal, permission } = grant;
  const path = `/${grant.path}`;
  const listed = await call('GET permissions', { query: { path } }).catch((error) => {
    if (error instanceof ApiError && error.status === 404) return null;
    throw error;
  });
  if (!listed?.permissions.some((other) => grantKey(other) === grantKey(grant))) {
    throw new Error(`Nothing was revoked, because ${path} no longer has this permission. It may have been moved.`);
  }
  await call('DELETE permissions', { query: { path, to, principal, permission } });
  const remaining = await describeRemaining(grant).catch(() => ['Other access could not be checked.']);
  toast(['Permission revoked.', ...remaining].join(' '), remaining.length > 0 ? 'bad' : 'good');
}
