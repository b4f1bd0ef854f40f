// The tiers: how full they are, which of them serves the reads, and what moves between them.

import { Button, Icon, Meter, Name, Notice } from '../components/basics.js';
import { Card, Facts, Page } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { table } from '../components/table.js';
import { call } from '../lib/api.js';
import { capitalize, formatBytes, formatCount, formatPercent, sentenceOf } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { openDialog } from '../components/dialog.js';
import { CodingTotals } from './cluster/coding.js';
import { TierChange } from './cluster/common.js';
import { movesTable } from './cluster/moves.js';
import { GUIDES, GuideDialog } from './overview/guides.js';
import { Message } from './overview/message.js';

const REFRESH_MS = 2000;
const PLAN_REFRESH_MS = 10_000;

/** @type {Record<Api.Tier, { icon: import('../components/basics.js').IconName, holds: string }>} */
const TIERS = {
  hot: { icon: 'flame', holds: 'New and frequently read data' },
  warm: { icon: 'hard-drive', holds: 'Rarely read data' },
  cold: { icon: 'snowflake', holds: 'Data that has long been idle' },
};

/** @type {Record<Api.MoveReason, string>} */
const REASONS = {
  operator: 'Requested by an operator',
  misplaced: 'A replica is in a retired directory or another tier',
  pressure: 'Its directory is nearly full',
  idle: 'It is rarely read',
  garbage: 'Much of its data in the bucket or in shards is garbage',
  popular: 'It is read often',
  drain: 'Its server is being drained',
  placement: 'Its replicas share a host, rack or zone',
  balance: 'Its server is fuller than others in the tier',
};

/** @type {(props: { usage: Api.TierUsage, hasReads: boolean }) => View} */
const TierCard = ({ usage, hasReads }) => {
  const { tier, servers, volumes, used_bytes: used, capacity_bytes: capacity } = usage;
  const share = capacity ? used / capacity : 0;
  const limit = capacity
    ? `of ${formatBytes(capacity)} (${formatPercent(share)})`
    : tier === 'cold'
      ? 'with no size limit'
      : '';
  const facts = [
    ['Volumes', formatCount(volumes)],
    ['Servers', formatCount(servers)],
    ['Reads served', formatCount(usage.reads)],
    ...(tier === 'hot' ? [['Promoted copies', formatBytes(usage.promoted_bytes)]] : []),
  ];
  const figures = html`
    <div class="stack tight">
      <p class="headline">
        <strong>${formatBytes(servers > 0 ? used : null)}</strong>
        <span class="muted">${servers > 0 ? limit : 'no server is up'}</span>
      </p>
      ${
        capacity
          ? html`<${Meter}
              label="Fill of the ${tier} tier"
              value=${used}
              max=${capacity}
              tone=${share < 0.95 ? tier : 'bad'}
            />`
          : html`<div class="meter unlimited" />`
      }
    </div>
    <div class="stack tight">
      <p class="line spread">
        <span class="muted">Share of reads</span>${formatPercent(hasReads ? usage.read_share : null)}
      </p>
      <${Meter} label="Share of reads of the ${tier} tier" value=${usage.read_share} max=${1} tone="neutral" />
    </div>
    <${Facts} items=${facts} />
  `;
  return html`
    <section class="card card-body tier ${tier}">
      <header class="line">
        <span class="tier-icon"><${Icon} name=${TIERS[tier].icon} /></span>
        <div>
          <h2>${capitalize(tier)}</h2>
          <small>${TIERS[tier].holds}</small>
        </div>
      </header>
      ${servers > 0 || volumes > 0 ? figures : html`<p class="muted">This tier has no servers.</p>`}
    </section>
  `;
};

/** @type {(job: Api.Job) => View} */
function reasonOf({ exact_reason: reason, problem }) {
  return html`${reason && REASONS[reason]}${
    problem &&
    html`<p>
      <small><${Message} text=${sentenceOf(problem)} /></small>
    </p>`
  }`;
}

/** @type {import('../components/table.js').Column<Api.Job>[]} */
const PLAN_COLUMNS = [
  { title: 'Volume', width: '9rem', cell: ({ volume }) => `Volume ${volume}` },
  { title: 'Move', width: '11rem', cell: (job) => html`<${TierChange} job=${job} />` },
  { title: 'Reason', cell: reasonOf },
  { title: 'Size', width: '7rem', kind: 'number', cell: (job) => formatBytes(job.total_bytes) },
];

/** @type {(list: Api.JobList) => View} */
const moreNote = ({ more }) => more && html`<p class="pager muted">Further moves are not listed.</p>`;

/** @type {(props: { movedBytes: number }) => View} */
const Moves = ({ movedBytes }) => {
  const query = useQuery((signal) => call('GET jobs', { signal }), [], REFRESH_MS);
  const empty = html`<p class="card-body muted">No volume is moving.</p>`;
  return html`
    <${Card}
      title="Moves in progress"
      actions=${movedBytes > 0 && html`<small>${formatBytes(movedBytes)} moved so far</small>`}
      flush
    >
      ${loaded(query, (list) => [movesTable(list.jobs, empty), moreNote(list)])}
    <//>
  `;
};

/** @type {() => View} */
const Plan = () => {
  const query = useQuery((signal) => call('GET tiers/plan', { signal }), [], PLAN_REFRESH_MS);
  const empty = html`<p class="card-body muted">No volume needs to move.</p>`;
  /** @type {import('../components/table.js').TableOptions<Api.Job>} */
  const options = { label: 'Planned moves', columns: PLAN_COLUMNS, key: ({ volume }) => volume, empty };
  return html`<${Card} title="Planned moves" flush
    >${loaded(query, (list) => [table(list.jobs, options), moreNote(list)])}<//
  >`;
};

/** @type {(weight: number) => string} */
const effectOf = (weight) =>
  weight === 0
    ? 'Reads never promote data'
    : weight === 1
      ? 'Each read counts once'
      : `Each read counts ${weight} times`;

/** @type {(props: { status: Api.TierStatus }) => View} */
const Weights = ({ status: { tenant_weights: weights, default_weight: others } }) => {
  const named = Object.entries(weights ?? {}).sort(([, a], [, b]) => b - a);
  /** @type {[string | null, number][]} */
  const rows = typeof others === 'number' ? [...named, [null, others]] : [];
  const rest = html`<span class="muted">${named.length > 0 ? 'All other tenants' : 'All tenants'}</span>`;
  const content = table(rows, {
    label: 'Tenant weights',
    key: ([name]) => name ?? '',
    empty: html`<p class="card-body muted">This server does not report its weights.</p>`,
    columns: [
      { title: 'Tenant', width: '20rem', cell: ([name]) => (name === null ? rest : html`<${Name} text=${name} />`) },
      { title: 'Effect', cell: ([, weight]) => effectOf(weight) },
      { title: 'Weight', width: '7rem', kind: 'number', cell: ([, weight]) => weight },
    ],
  });
  const description = html`A higher weight gives a tenant more of the hot tier. Set it with${' '}<code
      >hay tenant weight</code
    >.`;
  return html`<${Card} title="Tenant weights" description=${description} flush>${content}<//>`;
};

/** @type {(status: Api.TierStatus) => View} */
function content(status) {
  const { automatic, tiers, problems, jobs } = status;
  const hasReads = tiers.some(({ reads }) => reads > 0);
  const hasTiers = automatic || tiers.some(({ tier, servers, volumes }) => tier !== 'hot' && servers + volumes > 0);
  const setUp = html`<${Button}
    kind="primary"
    onClick=${() => openDialog(html`<${GuideDialog} guide=${GUIDES.tiers} />`)}
    >Set up tiers<//
  >`;
  const off = html`<${Card} flush>
    <${Empty} icon="layers" title="Tiering is off" action=${setUp}>
      With tiers, Haystore keeps frequently read data on fast disks and moves idle data to cheaper disks or a bucket.
      Files keep their addresses.
    <//>
  <//>`;
  return html`
    ${problems.map((problem) => html`<${Notice} tone="warn"><${Message} text=${sentenceOf(problem)} /><//>`)}
    ${!automatic && off}
    ${
      hasTiers &&
      html`<div class="columns tiers">
        ${tiers.map((usage) => html`<${TierCard} usage=${usage} hasReads=${hasReads} />`)}
      </div>`
    }
    ${status.erasure && html`<${CodingTotals} status=${status.erasure} />`}
    ${(hasTiers || jobs > 0) && html`<${Moves} movedBytes=${status.moved_bytes} />`}
    ${automatic && html`<${Plan} /><${Weights} status=${status} />`}
  `;
}

/** @type {() => View} */
export const Tiers = () => {
  const query = useQuery((signal) => call('GET tiers', { signal }), [], REFRESH_MS);
  return html`
    <${Page}
      title="Tiers"
      description="Where data is kept. Sizes include all replicas and shards, and reads count from each server’s start."
    >
      ${query.data ? content(query.data) : html`<${Card} flush>${loaded(query, content)}<//>`}
    <//>
  `;
};
