// Erasure coding: the cluster's totals, and the shards of one volume.

import { Badge, Notice } from '../../components/basics.js';
import { Stat } from '../../components/layout.js';
import { formatBytes, formatCount, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { Message } from '../overview/message.js';
import { Remark, serverName } from './common.js';

/** @type {(status: Api.ErasureStatus) => View} */
function healthOf({ volumes, volumes_degraded: degraded, volumes_unreadable: unreadable }) {
  if (unreadable > 0) return html`<${Badge} tone="bad">${plural(unreadable, 'volume')} unreadable<//>`;
  if (degraded > 0) return html`<${Badge} tone="warn">${plural(degraded, 'volume')} degraded<//>`;
  return volumes > 0 && 'by every coded volume';
}

/** @type {(props: { status: Api.ErasureStatus }) => View} */
export const CodingTotals = ({ status }) => html`
  ${status.blocker && html`<${Notice} tone="warn"><${Message} text="Volumes stay replicated: ${status.blocker}" /><//>`}
  <div class="stats">
    <${Stat}
      label="Erasure coding"
      value=${status.scheme ?? status.setting}
      detail=${plural(status.volumes, 'coded volume')}
    />
    <${Stat}
      label="Shards"
      value=${formatCount(status.shards)}
      detail="${formatCount(status.shards_lost)} lost, ${formatCount(status.shards_rebuilding)} being rebuilt or moved"
    />
    <${Stat} label="Failures tolerated" value=${formatCount(status.tolerated_failures)} detail=${healthOf(status)} />
    <${Stat}
      label="Saved against replicas"
      value=${formatBytes(status.saved_bytes)}
      detail="${formatBytes(status.data_bytes)} stored as ${formatBytes(status.stored_bytes)}"
    />
  </div>
`;

/** @type {(shard: Api.ShardStatus, number: number) => View} */
function shardRemark({ address, problem, rebuilding_on: target }, number) {
  const state = [problem, target && `rebuilding on ${serverName(target)}`].filter(Boolean).join('; ');
  return state && html`<${Remark} text="Shard ${number} on ${serverName(address)}: ${state}" />`;
}

/** @type {(props: { coding: Api.VolumeCoding }) => View} */
export const Shards = ({ coding }) => {
  const { data_shards: data, parity_shards: parity, tolerated_failures: failures } = coding;
  const tone = failures === parity ? 'good' : failures ? 'warn' : 'bad';
  const state = failures === null ? 'Unreadable' : `Tolerates ${plural(failures, 'failure')}`;
  return html`
    <div class="row">${data}+${parity} shards<${Badge} tone=${tone}>${state}<//></div>
    ${coding.shards.map(shardRemark)}
  `;
};
