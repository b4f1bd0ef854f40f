// The dialog that previews and starts a repair.

import { Button, Name, Notice } from '../../components/basics.js';
import { Dialog, useClose } from '../../components/dialog.js';
import { Empty, loaded } from '../../components/states.js';
import { table } from '../../components/table.js';
import { call, messageOf } from '../../lib/api.js';
import { plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import {
  BATCH_VOLUMES_MAX,
  Remark,
  canChange,
  forEachVolume,
  serverName,
  startOnVolumes,
  volumeSize,
} from './common.js';

/** @typedef {{ volume: Api.Volume, reply?: Api.Repair, error?: unknown }} Plan */

/**
 * @param {number | undefined} id
 * @param {AbortSignal} signal
 * @returns {Promise<{ plans: Plan[], hasMore: boolean }>}
 */
async function preview(id, signal) {
  const { volumes, next } = id
    ? { volumes: [await call('GET volumes/{volume}', { params: { volume: id }, signal })], next: null }
    : await call('GET volumes', { query: { lacking: true, limit: BATCH_VOLUMES_MAX }, signal });
  const plans = await forEachVolume(volumes, (params) =>
    call('POST volumes/{volume}/repair', { params, query: { dry_run: true }, signal }),
  );
  return { plans, hasMore: next !== null };
}

/** @type {(plan: Plan) => boolean} */
const hasWork = ({ reply }) => !!reply && (reply.cancelled.length > 0 || reply.steps.some((step) => !step.running));

/** @type {(plan: Plan) => View} */
const intact = ({ volume: { coding }, reply }) =>
  coding
    ? `${coding.shards.filter(({ problem }) => !problem).length} of ${coding.shards.length}`
    : reply && `${reply.whole} of ${reply.wanted}`;

/** @type {(plan: Plan) => View} */
function describe({ volume, reply, error }) {
  if (!reply) return html`<${Name} text=${messageOf(error)} wrap />`;
  /** @type {(text: string, remark: string) => View} */
  const line = (text, remark) =>
    html`<p><${Name} text=${text} wrap /></p>
      <${Remark} text=${remark} />`;
  const cancelled = reply.cancelled.map(({ stays, address, reason }) =>
    line(`${stays ? 'Cancel the repair' : 'Abandon the replica'} on ${serverName(address)}`, reason),
  );
  const steps = reply.steps.map(({ running, in_place: inPlace, address, replaces, problem }) => {
    const inProgress = inPlace ? 'Already repairing the replica on' : 'Already copying to';
    const action = running ? inProgress : inPlace ? 'Repair the replica on' : 'Copy to';
    const replaced = volume.members.find(({ node }) => node === replaces);
    const replacing = replaced ? `, replacing ${serverName(replaced.address)}` : '';
    // A dry run reserves nothing, so the masters can choose another destination when the repair starts.
    const target = running || inPlace ? serverName(address) : 'another server';
    return line(`${action} ${target}${replacing}`, problem);
  });
  const lines = [...cancelled, ...steps];
  return lines.length > 0 ? lines : reply.unsure ? 'No repair is possible' : 'Nothing to do';
}

/** @type {(data: { plans: Plan[], hasMore: boolean }) => View} */
function show({ plans, hasMore }) {
  if (plans.length === 0) {
    return html`<${Empty} icon="circle-check" title="Nothing to repair">No sealed volume is under-replicated.<//>`;
  }
  const unsure = plans.filter(({ reply }) => reply?.unsure).length;
  return html`
    ${plans.some(hasWork) && html`<p class="muted">This is the plan. Nothing changes until you start it.</p>`}
    ${
      unsure > 0 &&
      html`<${Notice} tone="warn">
        No available replica of ${plural(unsure, 'volume')} is known to be complete. The replicas fetch missing data
        from each other, one at a time, so repair again when this step ends.
      <//>`
    }
    <div class="card">
      ${table(plans, {
        label: 'Repair plan',
        key: ({ volume }) => volume.id,
        columns: [
          { title: 'Volume', width: '7.5rem', cell: ({ volume }) => `Volume ${volume.id}` },
          { title: 'Size', width: '6rem', kind: 'number', cell: ({ volume }) => volumeSize(volume) },
          { title: 'Intact', width: '5rem', cell: intact },
          { title: 'Action', cell: describe },
        ],
      })}
    </div>
    ${hasMore && html`<${Notice}>More volumes need repair. Repair again when these have finished.<//>`}
  `;
}

/**
 * Repairs one volume, or else the under-replicated ones.
 * @type {(props: { volume?: number }) => View}
 */
export const RepairDialog = ({ volume }) => {
  const query = useQuery((signal) => preview(volume, signal), [volume]);
  const volumes = query.data?.plans.filter(hasWork).map((plan) => plan.volume) ?? [];
  const start = () => startOnVolumes('Repair', volumes, (params) => call('POST volumes/{volume}/repair', { params }));
  return html`
    <${Dialog}
      title=${volume ? `Repair volume ${volume}` : 'Repair volumes'}
      size="wide"
      submit="Repair ${plural(volumes.length, 'volume')}"
      onSubmit=${volumes.length > 0 && canChange() ? start : undefined}
      footer=${html`<${Button} onClick=${useClose()}>Close<//>`}
    >
      ${loaded(query, show)}
    <//>
  `;
};
