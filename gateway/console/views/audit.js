// The audit log, newest first.

import { Button, Name } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { call, send } from '../lib/api.js';
import { formatTime } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { refresh, usePages, useQuery, useSettled } from '../lib/query.js';
import { useParameters } from '../lib/router.js';
import { me } from '../lib/session.js';
import {
  CATEGORIES,
  OUTCOMES,
  RecordDialog,
  actionOf,
  actorOf,
  filterLabelOf,
  outcomeOf,
  tenantOf,
} from './account/audit-record.js';
import { AuditedFolders } from './account/audited-folders.js';
import { useTenant } from './account/tenant-picker.js';

const PAGE_SIZE = 50;
/** The server does not filter by action, outcome or category, so one page searches several batches of records. */
const BATCH_SIZE = 500;
const BATCHES_MAX = 4;
const HOUR_MS = 3_600_000;
const PERIODS = {
  1: 'Last hour',
  24: 'Last 24 hours',
  168: 'Last 7 days',
  720: 'Last 30 days',
  custom: 'Custom range',
};
/** The ID of the cluster's own log. Unlike a word, it cannot be a tenant's name. */
const CLUSTER = '00000000-0000-0000-0000-000000000000';
const NO_FILTERS = { path: '', period: '', from: '', to: '', action: '', outcome: '', stream: '' };

/** @typedef {typeof NO_FILTERS} Filters */
/** @typedef {{ after?: string, first?: string }} Cursor The server's cursor of a batch, and the record to start at. */

/** @type {(record: Api.Record) => string} */
const keyOf = ({ tenant, stream, number }) => `${tenant}/${stream}/${number}`;

/**
 * @param {string} tenant
 * @param {Filters} filters
 * @param {Cursor | undefined} cursor
 * @param {AbortSignal} signal
 * @returns {Promise<{ items: Api.Record[], next?: Cursor }>}
 */
async function loadPage(tenant, { path, period, from, to, action, outcome, stream }, cursor, signal) {
  const range =
    period === 'custom'
      ? {
          since_ms: from && Math.max(0, Date.parse(`${from}T00:00`)),
          until_ms: to && Math.max(0, Date.parse(`${to}T23:59:59.999`)),
        }
      : { since_ms: period && Date.now() - Number(period) * HOUR_MS };
  const limit = action || outcome || stream ? BATCH_SIZE : PAGE_SIZE;
  const query = {
    tenant: tenant && `/tenant:${tenant}`,
    path: path.replace(/^\//, ''),
    order: 'newest',
    limit,
    ...range,
  };
  /** @type {(record: Api.Record) => boolean} */
  const matches = (record) =>
    (!action || record.action === action) &&
    (!outcome || record.outcome === outcome) &&
    (!stream || record.stream === stream);

  const items = [];
  let after = cursor?.after;
  for (let batch = 0; batch < BATCHES_MAX && items.length < PAGE_SIZE; batch++) {
    const { records, next } = await call('GET audit', { query: { ...query, after }, signal });
    const start = Math.max(0, records.map(keyOf).indexOf(cursor?.first ?? ''));
    for (const record of records.slice(start).filter(matches)) {
      if (items.length === PAGE_SIZE) return { items, next: { after, first: keyOf(record) } };
      items.push(record);
    }
    if (!next) return { items };
    after = next;
    // `usePages` skips a limited number of empty pages, which bounds a search that finds nothing.
    if (items.length === 0) break;
  }
  return { items, next: { after } };
}

/**
 * The label of each action that the server knows.
 * @param {AbortSignal} signal
 * @returns {Promise<Record<string, string>>}
 */
async function loadActions(signal) {
  const { components } = await (await send('GET openapi.json', { signal })).json();
  /** @type {Api.Action[]} */
  const actions = components.schemas.Action.enum;
  return Object.fromEntries(actions.sort().map((action) => [action, filterLabelOf(action)]));
}

/** @type {(props: { filters: Filters, onChange: (filters: Filters) => void }) => View} */
const FilterBar = ({ filters, onChange }) => {
  const actions = useQuery(loadActions, []).data ?? {};
  /** @type {(name: keyof Filters) => object} */
  const bind = (name) => ({
    value: filters[name],
    onInput: (/** @type {On<HTMLInputElement>} */ event) => onChange({ ...filters, [name]: event.currentTarget.value }),
  });
  /** @type {(name: keyof Filters, label: string, all: string, options: Record<string, string>) => View} */
  const select = (name, label, all, options) => html`
    <select aria-label=${label} ...${bind(name)}>
      <option value="">${all}</option>
      ${Object.entries(options).map(([value, text]) => html`<option value=${value}>${text}</option>`)}
    </select>
  `;
  return html`
    <div class="toolbar audit-filters" role="search">
      <input
        type="search"
        aria-label="Start of the path or name"
        placeholder="Path or name starts with…"
        ...${bind('path')}
      />
      ${select('action', 'Action', 'All actions', actions)} ${select('outcome', 'Outcome', 'All outcomes', OUTCOMES)}
      ${select('stream', 'Category', 'All categories', CATEGORIES)}
      ${select('period', 'Time range', 'All time', PERIODS)}
      ${
        filters.period === 'custom' &&
        html`<div class="date-range">
          <label class="line">From<input type="date" max=${filters.to} ...${bind('from')} /></label>
          <label class="line">To<input type="date" min=${filters.from} ...${bind('to')} /></label>
        </div>`
      }
    </div>
  `;
};

/** @type {(record: Api.Record) => View} */
const actionCell = (record) => html`
  <button
    type="button"
    class="record-link"
    aria-haspopup="dialog"
    onClick=${() => openDialog(html`<${RecordDialog} record=${record} />`)}
  >
    ${actionOf(record)}
  </button>
`;

/** @type {() => View} */
export const Audit = () => {
  const [tenant, picker] = useTenant([
    ['', 'All tenants'],
    [CLUSTER, 'Cluster records'],
  ]);
  const [typed, setFilters] = useParameters(NO_FILTERS);
  const filters = useSettled(typed);
  const pages = usePages(
    (/** @type {Cursor | undefined} */ cursor, signal) => loadPage(tenant, filters, cursor, signal),
    [tenant, filters],
  );
  const clear = html`<${Button} onClick=${() => setFilters(NO_FILTERS)}>Clear filters<//>`;
  const list = pagedTable(pages, {
    label: 'Audit log',
    key: keyOf,
    empty: Object.values(filters).some(Boolean)
      ? html`<${Empty} icon="search" title="No records match" action=${clear} />`
      : html`<${Empty} icon="scroll-text" title="No records yet" />`,
    columns: [
      { title: 'Action', width: '11.5rem', cell: actionCell },
      { title: 'Object', cell: ({ object }) => (object ? html`<${Name} text=${object} />` : null) },
      { title: 'Actor', width: '19%', cell: actorOf },
      ...(me().administrator && !tenant ? [{ title: 'Tenant', width: '13%', cell: tenantOf }] : []),
      { title: 'Outcome', width: '9rem', cell: outcomeOf },
      { title: 'Time', width: '11rem', cell: ({ time }) => html`<span class="muted">${formatTime(time)}</span>` },
    ],
  });
  const showFolders = () => openDialog(html`<${AuditedFolders} tenant=${tenant || me().tenant_name} />`);
  const folders = tenant !== CLUSTER && html`<${Button} icon="folder" onClick=${showFolders}>Audited folders<//>`;
  const actions = html`${picker}${folders}<${Button} icon="refresh-cw" onClick=${refresh}>Refresh<//>`;
  return html`
    <${Page}
      title="Audit log"
      description="Administrative changes, external access, audited folders and denied requests."
      actions=${actions}
    >
      <div class="audit-log">
        <${Card} flush><${FilterBar} filters=${typed} onChange=${setFilters} />${list}<//>
      </div>
    <//>
  `;
};
