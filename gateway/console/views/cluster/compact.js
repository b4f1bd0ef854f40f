// The dialog that previews and starts a compaction, and the compactions in progress.

import { Badge, Button, Meter, Notice } from '../../components/basics.js';
import { Dialog, useClose } from '../../components/dialog.js';
import { Card } from '../../components/layout.js';
import { Empty, loaded } from '../../components/states.js';
import { table } from '../../components/table.js';
import { ApiError, call } from '../../lib/api.js';
import { formatBytes, formatPercent, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { BATCH_VOLUMES_MAX, POLL_MS, ServerName, canChange, findVolumes, startOnVolumes } from './common.js';

/** How many of the volumes being compacted are asked for their progress. */
const FOLLOWED_VOLUMES_MAX = 8;

/** @type {(volume: Api.Volume) => boolean} */
export const hasGarbage = (volume) => volume.state !== 'creating' && volume.garbage_bytes > 0;

/** @type {(id: number | undefined, signal: AbortSignal) => ReturnType<typeof findVolumes>} */
async function preview(id, signal) {
  if (!id) return findVolumes(hasGarbage, { limit: BATCH_VOLUMES_MAX, signal });
  return { items: [await call('GET volumes/{volume}', { params: { volume: id }, signal })].filter(hasGarbage) };
}

/**
 * The bytes on disk that compaction frees for each byte of garbage.
 * @type {(volume: Api.Volume) => number}
 */
const spaceFactor = ({ members, coding }) =>
  coding ? coding.shards.length / coding.data_shards : members.filter(({ alive, filling }) => alive && !filling).length;

/** @type {(params: { volume: number }, previewed: Api.Volume) => Promise<void>} */
async function compact(params, { members }) {
  const { servers } = await call('POST volumes/{volume}/compact', { params });
  const failed = servers.filter(({ problem }) => problem);
  // The preview has said that offline replicas are skipped.
  const unexpected = failed.find(({ node }) => !members.some((member) => member.node === node && !member.alive));
  const problem = (failed.length === servers.length ? failed[0] : unexpected)?.problem;
  if (problem) throw new ApiError(409, '', problem);
}

/** @type {(found: Awaited<ReturnType<typeof findVolumes>>) => View} */
function show({ items, next }) {
  const more =
    next && html`<${Notice}>More volumes may hold garbage. <code>hay volume compact --all</code> finds them.<//>`;
  if (items.length === 0) {
    return (
      more ||
      html`<${Empty} icon="circle-check" title="Nothing to compact">
        Deleted files become garbage when their grace period ends.
      <//>`
    );
  }
  const garbage = items.reduce((sum, volume) => sum + volume.garbage_bytes, 0);
  const onDisk = items.reduce((sum, volume) => sum + Math.round(volume.garbage_bytes * spaceFactor(volume)), 0);
  const degraded = items.filter(({ members }) => members.some(({ alive }) => !alive)).length;
  const writable = items.filter(({ state }) => state === 'writable').length;
  return html`
    <p>
      Rewriting ${plural(items.length, 'volume')} reclaims about${' '}
      <strong>${formatBytes(onDisk)}</strong>${onDisk > garbage && ' over all replicas'}. Files stay readable meanwhile.
    </p>
    ${
      writable > 0 &&
      html`<${Notice} tone="warn">
        This first seals ${plural(writable, 'writable volume')}. A sealed volume never accepts writes again.
      <//>`
    }
    ${degraded > 0 && html`<${Notice} tone="warn">Offline replicas of ${plural(degraded, 'volume')} are skipped.<//>`}
    <div class="card">
      ${table(
        [...items].sort((a, b) => b.garbage_bytes - a.garbage_bytes),
        {
          label: 'Volumes to compact',
          key: ({ id }) => id,
          compact: true,
          columns: [
            {
              title: 'Volume',
              width: '40%',
              cell: ({ id, state }) =>
                html`<div class="row">${id}${state === 'writable' && html`<${Badge} tone="warn">Writable<//>`}</div>`,
            },
            { title: 'Size', kind: 'number', cell: (volume) => formatBytes(volume.size_bytes) },
            { title: 'Garbage', kind: 'number', cell: (volume) => formatBytes(volume.garbage_bytes) },
          ],
        },
      )}
    </div>
    ${more}
  `;
}

/**
 * Compacts one volume, or else those that hold garbage.
 * @type {(props: { volume?: number }) => View}
 */
export const CompactDialog = ({ volume }) => {
  const query = useQuery((signal) => preview(volume, signal), [volume]);
  const volumes = query.data?.items ?? [];
  const start = () => startOnVolumes('Compaction', volumes, compact);
  return html`
    <${Dialog}
      title=${volume ? `Compact volume ${volume}` : 'Compact volumes'}
      submit="Compact ${plural(volumes.length, 'volume')}"
      onSubmit=${volumes.length > 0 && canChange() ? start : undefined}
      footer=${html`<${Button} onClick=${useClose()}>Close<//>`}
    >
      ${loaded(query, show)}
    <//>
  `;
};

/**
 * No route lists compactions, but each volume server's background job names the volume that it is working on.
 * @type {(props: { servers: Api.ServerJobs[] }) => View}
 */
export const Compactions = ({ servers }) => {
  const running = servers.flatMap(({ address, jobs }) =>
    jobs.flatMap(({ state, detail }) => {
      const match = state !== 'idle' && /^compaction of volume (\d+)$/.exec(detail ?? '');
      return match ? [{ volume: Number(match[1]), address }] : [];
    }),
  );
  const followed = [...new Set(running.map(({ volume }) => volume))].slice(0, FOLLOWED_VOLUMES_MAX);
  const { data } = useQuery(
    (signal) =>
      // A volume that compaction has emptied no longer exists.
      Promise.all(
        followed.map((volume) =>
          call('GET volumes/{volume}/compact', { params: { volume }, signal }).catch(() => null),
        ),
      ),
    [followed.join()],
    POLL_MS,
  );
  /** @type {(row: (typeof running)[number]) => View} */
  const progress = ({ volume, address }) => {
    const replicas = data?.find((reply) => reply?.volume === volume)?.servers;
    const { done_bytes: done = 0, of_bytes: total } = replicas?.find((other) => other.address === address) ?? {};
    if (!total) return html`<small>In progress</small>`;
    return html`<div class="stack tight">
      <small>${formatPercent(done / total)}</small>
      <${Meter} label="Compaction of volume ${volume}" value=${done} max=${total} tone="info" />
    </div>`;
  };
  if (running.length === 0) return null;
  return html`<${Card} title="Compactions" flush>
    ${table(running, {
      label: 'Compactions',
      key: ({ volume, address }) => `${volume} ${address}`,
      columns: [
        { title: 'Volume', width: '9rem', cell: ({ volume }) => `Volume ${volume}` },
        { title: 'Server', cell: ({ address }) => html`<${ServerName} address=${address ?? ''} />` },
        { title: 'Progress', cell: progress },
      ],
    })}
  <//>`;
};
