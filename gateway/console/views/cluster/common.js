// What the views of servers, volumes and jobs share.

import { Icon, Name } from '../../components/basics.js';
import { toast } from '../../components/toasts.js';
import { ApiError, call, messageOf } from '../../lib/api.js';
import { capitalize, formatBytes, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { me } from '../../lib/session.js';

export const POLL_MS = 2000;

/** How many volumes one repair or compaction covers. */
export const BATCH_VOLUMES_MAX = 100;

const SEARCH_PAGE_VOLUMES = 1000;
const SEARCH_PAGES_MAX = 10;
const CONCURRENT_REQUESTS_MAX = 4;

/** @returns {boolean} */
export const canChange = () => me().access !== 'read';

/**
 * The roles of a standalone server have no network address. Each of its directories is a volume server.
 * @param {string | null} address
 * @returns {boolean}
 */
export const isLocal = (address) => !address || /^in-process(-[\w-]+)?$/.test(address);

/**
 * @param {string} address A volume server's address.
 * @returns {string}
 */
export function serverName(address) {
  if (!address || !isLocal(address)) return address;
  const [, , tier = 'hot', ...number] = address.split('-');
  return ['Local', tier, tier === 'coded' ? 'index' : 'storage', ...number].join(' ');
}

/**
 * Warns that a drained server's machine cannot simply be stopped, if it is a voter.
 * @type {(node: Api.Node | undefined) => string | null}
 */
export const voterNotice = (node) =>
  node?.voting_machine
    ? `Its machine is also a voter. Before you stop it for good, run \`hay cluster remove-machine ${node.voting_machine}\`.`
    : null;

/** @type {(id: string, nodes: Api.Node[]) => string} */
export function drainedAdvice(id, nodes) {
  const notice = voterNotice(nodes.find(({ node }) => node === id));
  return notice ? `The server is empty. ${notice}` : 'The server is empty and can be stopped.';
}

/**
 * A reported size is never zero, because it includes the superblock.
 * @type {(volume: Api.Volume) => string}
 */
export const volumeSize = ({ size_bytes: bytes }) => (bytes > 0 ? formatBytes(bytes) : 'Unknown');

/** @type {(tier: string) => boolean} */
export const holdsOnlyIndex = (tier) => tier === 'cold' || tier === 'coded';

/** @type {(props: { address: string }) => View} */
export const ServerName = ({ address }) => html`<${Name} text=${serverName(address)} />`;

/** @type {(props: { tier: string }) => View} */
export const TierBadge = ({ tier }) => html`<span class="badge ${tier}"><${Name} text=${capitalize(tier)} /></span>`;

/** @type {(props: { job: Api.Job }) => View} */
export const TierChange = ({ job }) => html`
  <div class="line">
    <${TierBadge} tier=${job.from_coded ? 'coded' : job.from} /><${Icon} name="arrow-right" />
    <${TierBadge} tier=${job.to_coded ? 'coded' : job.to} />
  </div>
`;

/**
 * A remark from a server, below the value that it concerns.
 * @type {(props: { text?: string | null }) => View}
 */
export const Remark = ({ text }) =>
  text &&
  html`<p>
    <small><${Name} text=${messageOf(text)} wrap /></small>
  </p>`;

/**
 * Finds volumes by a condition that the API cannot filter on. The search is bounded, so it can return fewer than
 * `limit` volumes and still a cursor.
 * @param {(volume: Api.Volume) => boolean} matches
 * @param {{ after?: number, lacking?: boolean, limit: number, signal: AbortSignal }} options
 * @returns {Promise<{ items: Api.Volume[], next?: number | null }>}
 */
export async function findVolumes(matches, { after, lacking, limit, signal }) {
  const items = [];
  for (let n = 0; n < SEARCH_PAGES_MAX; n++) {
    const page = await call('GET volumes', { query: { after, lacking, limit: SEARCH_PAGE_VOLUMES }, signal });
    items.push(...page.volumes.filter(matches));
    if (items.length > limit) return { items: items.slice(0, limit), next: items[limit - 1].id };
    if (!page.next) return { items };
    after = page.next;
  }
  return { items, next: after };
}

/**
 * Sends a request for each volume. One volume's failure does not stop the others, unless it would repeat for all.
 * @template T
 * @param {Api.Volume[]} volumes
 * @param {(params: { volume: number }, volume: Api.Volume) => Promise<T>} request
 * @returns {Promise<{ volume: Api.Volume, reply?: T, error?: ApiError }[]>}
 */
export async function forEachVolume(volumes, request) {
  /** @type {(volume: Api.Volume) => Promise<{ volume: Api.Volume, reply?: T, error?: ApiError }>} */
  const attempt = async (volume) => {
    try {
      return { volume, reply: await request({ volume: volume.id }, volume) };
    } catch (error) {
      if (!(error instanceof ApiError) || [0, 401, 403].includes(error.status)) throw error;
      return { volume, error };
    }
  };
  const results = [];
  for (let start = 0; start < volumes.length; start += CONCURRENT_REQUESTS_MAX) {
    results.push(...(await Promise.all(volumes.slice(start, start + CONCURRENT_REQUESTS_MAX).map(attempt))));
  }
  return results;
}

/**
 * Starts work on each volume and reports it. Throws if it could not be started on all of them.
 * @param {string} work Such as `Repair`.
 * @param {Api.Volume[]} volumes
 * @param {(params: { volume: number }, volume: Api.Volume) => Promise<unknown>} request
 * @returns {Promise<void>}
 */
export async function startOnVolumes(work, volumes, request) {
  const results = await forEachVolume(volumes, request);
  // The masters remove a volume that holds only garbage, so one can disappear after the preview.
  const failed = results.filter(({ error }) => error && error.status !== 404);
  const started = results.filter(({ error }) => !error).length;
  if (failed.length === 0) return toast(`${work} of ${plural(started, 'volume')} started.`);
  const count = plural(volumes.length, 'volume');
  const { volume, error } = failed[0];
  throw new Error(`${work} failed for ${failed.length} of ${count}. Volume ${volume.id}: ${messageOf(error)}`);
}
