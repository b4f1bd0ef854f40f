// The volume servers by zone and rack, and the masters and filers.

import { Badge, Meter, Name } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card } from '../../components/layout.js';
import { Menu } from '../../components/menu.js';
import { Empty } from '../../components/states.js';
import { table } from '../../components/table.js';
import { formatBytes, formatDuration, plural, visible } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { Remark, ServerName, TierBadge, canChange, isLocal, serverName, voterNotice } from './common.js';
import { DrainDialog } from './drain.js';

const TIERS = ['hot', 'warm', 'coded', 'cold'];

/** @type {(a: string, b: string) => number} */
const compare = new Intl.Collator('en', { numeric: true }).compare;

/** @type {(nodes: Api.Node[]) => Api.Node[]} */
export const sortServers = (nodes) =>
  [...nodes].sort((a, b) => TIERS.indexOf(a.tier) - TIERS.indexOf(b.tier) || compare(a.address, b.address));

/** @type {(nodes: Api.Node[], field: 'zone' | 'rack') => [string, Api.Node[]][]} */
const groupBy = (nodes, field) =>
  [...new Set(nodes.map((node) => node[field]))]
    .sort(compare)
    .map((name) => [name, nodes.filter((node) => node[field] === name)]);

/** @type {(node: Api.Node, drain?: Api.Drain) => [import('../../components/basics.js').Tone, string]} */
function stateOf({ alive }, drain) {
  if (alive === null) return ['neutral', 'Unknown'];
  if (!alive) return ['bad', 'Not reporting'];
  if (drain) return drain.volumes > 0 ? ['info', 'Draining'] : ['neutral', 'Drained'];
  return ['good', 'Up'];
}

/** @type {(node: Api.Node, usage: Api.ServerUsage) => string} */
function usageText({ tier }, { used_bytes: used, capacity_bytes: capacity }) {
  if (capacity) return `${formatBytes(used)} of ${formatBytes(capacity)} used`;
  return `${formatBytes(used)} ${tier === 'cold' ? 'in the bucket' : 'used'}`;
}

/**
 * @type {(props: { node: Api.Node, usage?: Api.ServerUsage, drain?: Api.Drain,
 *   showVolumes: (node: string) => void }) => View}
 */
const Server = ({ node, usage, drain, showVolumes }) => {
  const { address, alive, total_bytes: total, free_bytes: free, last_heard_ms_ago: silence, volumes } = node;
  const [name, [tone, state]] = [visible(serverName(address)), stateOf(node, drain)];
  const items = [
    { text: 'Show volumes', icon: 'hard-drive', run: () => showVolumes(node.node) },
    canChange() &&
      !isLocal(address) && {
        text: drain ? 'Stop draining' : 'Drain',
        icon: drain ? 'undo-2' : 'log-out',
        run: () => openDialog(html`<${DrainDialog} server=${node} notice=${voterNotice(node)} cancel=${!!drain} />`),
      },
  ];
  const [capacity, reserved] = [usage?.capacity_bytes, usage?.promoted_reserved_bytes];
  // Other files on the disk and the promoted copies' share make this less than the unused capacity.
  const rest = `${formatBytes(free)} free for volumes${reserved ? `, ${formatBytes(reserved)} kept for promoted copies` : ''}`;
  const isFull = total && free !== null && free < total * 0.05;
  const absence = alive === false && silence !== null && `Last heard ${formatDuration(silence)} ago`;
  const exclusion = alive && node.no_new_volumes && `Gets no new volumes: ${node.no_new_volumes}`;
  return html`
    <li class="server ${tone}" aria-label=${name}>
      <div class="line">
        <strong><${ServerName} address=${address} /></strong>
        <${Badge} tone=${tone}>${state}<//>
        <${Menu} label="Actions for ${name}" items=${items} />
      </div>
      ${
        capacity === null
          ? html`<div class="meter unlimited" />`
          : html`<${Meter}
              label="Space used on ${name}"
              value=${usage?.used_bytes ?? 0}
              max=${capacity ?? 0}
              tone=${isFull ? 'bad' : undefined}
            />`
      }
      <div class="row spread">
        <small>${usage ? usageText(node, usage) : absence}</small>
        <span class="line">
          ${volumes !== null && html`<small>${plural(volumes, 'volume')}</small>`}<${TierBadge} tier=${node.tier} />
        </span>
      </div>
      ${alive && capacity !== null && html`<small>${rest}</small>`}
      <div class="line spread">
        ${node.host && html`<small class="line"><${Name} text="Host ${node.host}" /></small>`}
        ${!!node.shards && html`<${Badge}>${plural(node.shards, 'shard')}<//>`}
      </div>
      <${Remark} text=${drain ? drain.problem : exclusion || null} />
    </li>
  `;
};

/** @type {(props: { status: Api.Status, showVolumes: (node: string) => void }) => View} */
export const Zones = ({ status: { nodes, maintenance, server_usage: usage }, showVolumes }) => {
  if (!nodes?.length) {
    const reason = nodes ? html`Start one with <code>hay volume-server</code>.` : 'The masters are not responding.';
    return html`<${Card} flush><${Empty} icon="server" title="No volume servers to show">${reason}<//><//>`;
  }
  /** @type {(node: Api.Node) => View} */
  const server = (node) => {
    const drain = maintenance?.drains.find((other) => other.node === node.node);
    return html`<${Server}
      key=${node.node}
      node=${node}
      usage=${usage?.[node.node]}
      drain=${drain}
      showVolumes=${showVolumes}
    />`;
  };
  /** @type {(group: [string, Api.Node[]], index: number, all: unknown[]) => View} */
  const rack = ([name, members], _, all) => html`
    <div key=${name} class="rack">
      ${(name || all.length > 1) && html`<h3><${Name} text=${name ? `Rack ${name}` : 'No rack'} /></h3>`}
      <ul>
        ${members.map(server)}
      </ul>
    </div>
  `;
  /** @type {(group: [string, Api.Node[]], index: number, all: unknown[]) => View} */
  const zone = ([name, members], _, all) => {
    const title = name ? `Zone ${name}` : all.length > 1 ? 'No zone' : 'Volume servers';
    const up = html`<small>${members.filter(({ alive }) => alive).length} of ${members.length} up</small>`;
    return html`<${Card} key=${name} title=${html`<${Name} text=${title} />`} actions=${up}>
      ${groupBy(members, 'rack').map(rack)}
    <//>`;
  };
  return html`<div class="zones">${groupBy(sortServers(nodes), 'zone').map(zone)}</div>`;
};

/** @type {(member: Api.Member) => View} */
function roleOf({ problem, leader, voter }) {
  if (problem) return html`<${Badge} tone="bad">Not responding<//>`;
  return leader ? html`<${Badge} tone="good">Leader<//>` : html`<${Badge}>${voter ? 'Follower' : 'Non-voter'}<//>`;
}

/** @type {(props: { title: string, members: Api.Member[] | null }) => View} */
export const Members = ({ title, members }) => {
  return html`<${Card} title=${title} flush>
    ${table(members ?? [], {
      label: title,
      key: ({ id }) => id,
      compact: true,
      empty: html`<p class="empty muted">No status is available.</p>`,
      columns: [
        {
          title: 'Address',
          cell: ({ address, problem }) =>
            html`<${Name} text=${isLocal(address) ? 'This server' : address} /><${Remark} text=${problem} />`,
        },
        { title: 'Role', width: '8.25rem', cell: roleOf },
        {
          title: 'Lag',
          kind: 'number',
          width: '6rem',
          cell: ({ lag }) => (lag === null ? '–' : lag === 0 ? 'None' : plural(lag, 'entry', 'entries')),
        },
      ],
    })}
  <//>`;
};
