// The size, quota, versioning and public access of buckets.

import { Badge } from '../../components/basics.js';
import { call } from '../../lib/api.js';
import { formatBytes, formatTime, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { me } from '../../lib/session.js';

/** Enough for the largest folder that the console sorts. */
const PAGES_MAX = 25;
const PAGE_BUCKETS = 200;
const REFRESH_MS = 30_000;

/** @type {(tenant: string | undefined, signal: AbortSignal) => Promise<Api.Bucket[]>} */
async function loadAll(tenant, signal) {
  const found = [];
  let after = '';
  for (let pages = 0; pages < PAGES_MAX; pages++) {
    const page = await call('GET buckets', { query: { tenant, after, limit: PAGE_BUCKETS }, signal });
    found.push(...page.buckets);
    if (!page.next) break;
    after = page.next;
  }
  return found;
}

/**
 * Loads the buckets of a tree's root, or the bucket at `path`, keyed by path. The page works without them.
 * @param {string} path
 * @param {boolean} isWanted Whether the path is a readable root or bucket.
 * @returns {Map<string, Api.Bucket> | undefined}
 */
export function useBuckets(path, isWanted) {
  const [, root, tenant, name] = /^(\/(?:tenant:([^/]+)\/)?)(?:([^/]+)\/)?$/.exec(path) ?? [];
  /** @type {(signal: AbortSignal) => Promise<Map<string, Api.Bucket> | undefined>} */
  const load = async (signal) => {
    if (!isWanted || !root || (tenant && !me().administrator)) return undefined;
    const params = { bucket: tenant ? `${tenant}:${name}` : name };
    const buckets = name ? [await call('GET buckets/{bucket}', { params, signal })] : await loadAll(tenant, signal);
    return new Map(buckets.map((bucket) => [`${root}${bucket.name}/`, bucket]));
  };
  return useQuery(load, [path, isWanted], REFRESH_MS).data;
}

/**
 * A quota's count is preferred, because it is exact.
 * @type {(bucket?: Api.Bucket) => number | undefined}
 */
export const bucketBytes = (bucket) => bucket?.quota?.used_bytes ?? bucket?.size?.bytes;

/** @type {(bucket: Api.Bucket) => string} */
function describeSize({ size, quota }) {
  if (typeof quota?.used_bytes === 'number') {
    return `${formatBytes(quota.used_bytes)} of ${formatBytes(quota.limit_bytes)} used`;
  }
  if (!size) return 'Size not measured yet';
  return `${formatBytes(size.bytes)} in ${plural(size.objects, 'object')}, as of ${formatTime(size.measured)}`;
}

/**
 * A probable bucket has the line before its figures arrive, so that nothing moves under the pointer.
 * @type {(path: string, bucket?: Api.Bucket) => View}
 */
export const bucketSummary = (path, bucket) =>
  /^\/(tenant:[^/]+\/)?[a-z0-9.-]{3,63}\/$/.test(path) &&
  html`<span class="bucket-summary">
    <span>${bucket && describeSize(bucket)}</span>
    ${bucket?.versioning === 'enabled' && html`<${Badge}>Versioned<//>`}
    ${bucket?.versioning === 'suspended' && html`<${Badge}>Versioning suspended<//>`}
    ${bucket?.public && html`<${Badge} tone="warn">Public<//>`}
  </span>`;
