// The paged table of volumes.

import { Badge, Choice, Name } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card } from '../../components/layout.js';
import { Menu } from '../../components/menu.js';
import { Empty } from '../../components/states.js';
import { pagedTable } from '../../components/table.js';
import { call } from '../../lib/api.js';
import { capitalize, formatBytes, formatPercent, visible } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { usePages } from '../../lib/query.js';
import { Shards } from './coding.js';
import { POLL_MS, Remark, ServerName, TierBadge, canChange, findVolumes, serverName, volumeSize } from './common.js';
import { CompactDialog, hasGarbage } from './compact.js';
import { RepairDialog } from './repair.js';

const PAGE_VOLUMES = 15;

/** Finding one server's volumes can take several large requests. */
const SEARCH_POLL_MS = 10_000;

/** @type {(replica: Api.VolumeCopy) => [import('../../components/basics.js').Tone, string] | undefined} */
function conditionOf({ alive, filling, completing, damaged, incomplete, differs, problem }) {
  if (!alive) return ['bad', 'Offline'];
  if (filling) return ['info', 'Copying'];
  if (completing) return ['info', 'Repairing'];
  if (damaged > 0) return ['bad', 'Corrupt'];
  if (incomplete) return ['warn', 'Incomplete'];
  if (differs) return ['warn', 'Divergent'];
  return problem ? ['warn', 'Unhealthy'] : undefined;
}

/** @type {(volume: Api.Volume) => View} */
const replicas = ({ members, coding, read_only_reason: readOnly }) => html`
  ${coding && html`<${Shards} coding=${coding} />`}
  <div class="replicas">
    ${coding && html`<span class="muted">Index</span>`}
    ${members.map((replica) => {
      const condition = conditionOf(replica);
      return html`<span class="line">
        <${ServerName} address=${replica.address} />${
          condition && html`<${Badge} tone=${condition[0]}>${condition[1]}<//>`
        }
      </span>`;
    })}
  </div>
  ${members.map(
    ({ alive, address, problem }) =>
      alive && problem && html`<${Remark} text="On ${serverName(address)}: ${problem}" />`,
  )}
  <${Remark} text=${readOnly && `Read-only: ${readOnly}`} />
`;

/** @type {(volume: Api.Volume) => View} */
const garbage = ({ garbage_bytes: bytes, size_bytes: size }) =>
  bytes > 0
    ? html`${formatBytes(bytes)} <small>${formatPercent(bytes / size)}</small>`
    : html`<span class="muted">None</span>`;

/** @type {(volume: Api.Volume) => View} */
function actions(volume) {
  const { id, state } = volume;
  const repair = () => openDialog(html`<${RepairDialog} volume=${id} />`);
  const compact = () => openDialog(html`<${CompactDialog} volume=${id} />`);
  const items = [
    state === 'sealed' && { text: 'Repair', icon: 'wrench', run: repair },
    hasGarbage(volume) && { text: 'Compact', icon: 'archive', run: compact },
  ];
  return canChange() && items.some(Boolean) && html`<${Menu} label="Actions for volume ${id}" items=${items} />`;
}

/** @type {import('../../components/table.js').Column<Api.Volume>[]} */
const COLUMNS = [
  { title: 'Volume', width: '7.5rem', cell: ({ id }) => `Volume ${id}` },
  { title: 'State', width: '6rem', cell: ({ state }) => html`<${Name} text=${capitalize(state)} />` },
  {
    title: 'Tier',
    width: '5.5rem',
    optional: true,
    cell: ({ tier, coding }) => html`<${TierBadge} tier=${coding ? 'coded' : tier} />`,
  },
  { title: 'Size', kind: 'number', width: '6rem', cell: volumeSize },
  { title: 'Garbage', kind: 'number', width: '8.5rem', cell: garbage },
  { title: 'Replicas', cell: replicas },
  { title: 'Actions', kind: 'actions', width: '3.75rem', cell: actions },
];

/** @type {(volume: Api.Volume, id: string) => boolean} */
const isOn = ({ members, coding }, id) =>
  members.some(({ node }) => node === id) || !!coding?.shards.some(({ server }) => server === id);

/**
 * `server` is the ID of the server whose volumes are listed, or empty for all servers.
 * @type {(props: { nodes: Api.Node[], server: string, onServer: (server: string) => void }) => View}
 */
export const Volumes = ({ nodes, server, onServer }) => {
  const [filter, setFilter] = useState('all');
  const isUnhealthyOnly = filter === 'unhealthy';
  /** @type {(after: number | undefined, signal: AbortSignal) => ReturnType<typeof findVolumes>} */
  const load = async (after, signal) => {
    const query = { after, lacking: isUnhealthyOnly, limit: PAGE_VOLUMES };
    if (server) return findVolumes((volume) => isOn(volume, server), { ...query, signal });
    const { volumes, next } = await call('GET volumes', { query, signal });
    return { items: volumes, next };
  };
  const pages = usePages(load, [server, isUnhealthyOnly], server ? SEARCH_POLL_MS : POLL_MS);
  /** @type {(event: On<HTMLSelectElement>) => void} */
  const choose = (event) => onServer(event.currentTarget.value);
  const filters = html`
    <select aria-label="Server" value=${server} onChange=${choose}>
      <option value="">All servers</option>
      ${nodes.map(
        ({ node, address }) => html`<option key=${node} value=${node}>${visible(serverName(address))}</option>`,
      )}
    </select>
    <${Choice}
      label="Volumes to show"
      options=${[
        ['all', 'All'],
        ['unhealthy', 'Unhealthy'],
      ]}
      value=${filter}
      onChange=${setFilter}
    />
  `;
  const empty = isUnhealthyOnly
    ? html`<${Empty} icon="circle-check" title="No unhealthy volumes"
        >No sealed volume is under-replicated or divergent.<//
      >`
    : html`<${Empty} icon="hard-drive" title=${server ? 'This server holds no volumes' : 'No volumes yet'} />`;
  return html`<${Card} title="Volumes" actions=${filters} flush>
    ${pagedTable(pages, { label: 'Volumes', columns: COLUMNS, key: ({ id }) => id, empty })}
  <//>`;
};
