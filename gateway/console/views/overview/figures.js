// The headline figures: capacity, files, tenants and servers.

import { Meter, Name } from '../../components/basics.js';
import { Card, Stat } from '../../components/layout.js';
import { Empty } from '../../components/states.js';
import { call } from '../../lib/api.js';
import { formatBytes, formatCount, formatPercent, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { filesOf } from '../account/quota.js';
import { holdsOnlyIndex } from '../cluster/common.js';

const TENANTS_SHOWN = 4;
const FILES_REFRESH_MS = 5000;
/** The status reports at most this many tenants, so a list of this length may be incomplete. */
const TENANTS_REPORTED_MAX = 1000;
/** The addresses of servers in a cluster that runs on one machine. Numbered directories are disks of their own. */
const LOCAL_ADDRESS = /^(in-process(-[a-z]+)?$|127\.|localhost:|\[::1\])/;
/** Heartbeats are not simultaneous, so two reports of one file system differ by what was written in between. */
const FREE_BYTES_TOLERANCE = 256 * 1024 ** 2;

/** @type {(values: number[]) => number} */
const sum = (values) => values.reduce((a, b) => a + b, 0);

/**
 * Adds up the disks of the live servers. The API does not identify file systems, so local servers that report the
 * same size and free space are taken to share one. Elsewhere, such servers more likely have identical disks.
 * @type {(status: Api.Status) => { free: number, total: number, isShared: boolean } | null}
 */
function capacityOf({ nodes, server_usage: usage }) {
  /** @type {Map<string, number[]>} */
  const disks = new Map();
  const capacity = { free: 0, total: 0, isShared: false };
  for (const { node, address, alive, tier, free_bytes: free, total_bytes: total } of nodes ?? []) {
    if (!alive || holdsOnlyIndex(tier) || free === null || !total) continue;
    // The promoted copies' part of a `max_size` comes on top of the space for volumes.
    const { promoted_reserved_bytes: reserved = 0, promoted_bytes: promoted = 0 } = usage?.[node] ?? {};
    const key = `${LOCAL_ADDRESS.test(address) ? 'local' : address} ${total}`;
    const seen = disks.get(key) ?? [];
    if (seen.some((other) => Math.abs(other - free) <= Math.min(FREE_BYTES_TOLERANCE, total / 1000))) {
      capacity.isShared = true;
      continue;
    }
    disks.set(key, [...seen, free]);
    capacity.free += free + Math.max(0, reserved - promoted);
    capacity.total += total + reserved;
  }
  return disks.size > 0 ? capacity : null;
}

/**
 * The status counts mounts as files. Only the list of tenants tells them apart.
 * @type {(signal: AbortSignal) => Promise<number>}
 */
async function countFiles(signal) {
  const { tenants } = await call('GET tenants', { query: { limit: TENANTS_REPORTED_MAX }, signal });
  return sum(tenants.map(filesOf));
}

/** @type {(props: { status: Api.Status | null }) => View} */
export const Figures = ({ status }) => {
  const { nodes, volumes, filer } = status ?? {};
  const capacity = status && capacityOf(status);
  const tenants = filer?.tenants;
  const files = useQuery(async (signal) => tenants && countFiles(signal), [!tenants], FILES_REFRESH_MS).data;
  const isPartial = tenants && tenants.length >= TENANTS_REPORTED_MAX;
  const scope = tenants && `in ${isPartial ? 'the first ' : ''}${plural(tenants.length, 'tenant')}`;
  const isKnown = nodes?.every(({ alive }) => alive !== null);
  const up =
    nodes && isKnown ? `${nodes.filter(({ alive }) => alive).length} of ${nodes.length} up` : formatCount(null);
  const space = capacity && `${formatBytes(capacity.free)} of ${formatBytes(capacity.total)} free`;
  return html`
    <div class="stats">
      <${Stat}
        label="Disks (all data)"
        value=${capacity ? `${formatPercent(1 - capacity.free / capacity.total)} used` : formatPercent(null)}
        detail=${capacity?.isShared ? `${space}; a shared disk counts once` : space}
      >
        ${
          capacity &&
          html`<${Meter} label="Disk space in use" value=${capacity.total - capacity.free} max=${capacity.total} />`
        }
      <//>
      <${Stat}
        label="Tenant data"
        value=${formatBytes(tenants && sum(tenants.map((tenant) => tenant.logical_bytes)))}
        detail=${isPartial ? scope : tenants && 'before savings and replicas'}
      />
      <${Stat} label="Files" value=${formatCount(files)} detail=${scope} />
      <${Stat}
        label="Volume servers"
        value=${up}
        detail=${volumes && `holding ${plural(volumes.writable + volumes.sealed, 'volume')}`}
      />
    </div>
  `;
};

/** @type {(props: { tenants?: Api.Usage[] }) => View} */
export const LargestTenants = ({ tenants }) => {
  const largest = tenants?.toSorted((a, b) => b.logical_bytes - a.logical_bytes).slice(0, TENANTS_SHOWN);
  const total = sum(tenants?.map((tenant) => tenant.logical_bytes) ?? []);
  /** @type {(usage: Api.Usage) => View} */
  const row = ({ name, logical_bytes: bytes }) => html`
    <${Name} text=${name} />
    <${Meter} label="Share of tenant data" tone="info" value=${bytes} max=${total} />
    <span>${formatBytes(bytes)}</span>
  `;
  const isPartial = tenants && tenants.length >= TENANTS_REPORTED_MAX;
  const title = isPartial ? `Largest of the first ${plural(tenants.length, 'tenant')}` : 'Largest tenants';
  return html`
    <${Card} title=${title} actions=${html`<a href=${linkTo('tenants')}>All tenants</a>`}>
      ${
        largest
          ? html`<div class="ranking">${largest.map(row)}</div>`
          : html`<${Empty} icon="building" title="Not available">The filers do not respond.<//>`
      }
    <//>
  `;
};
