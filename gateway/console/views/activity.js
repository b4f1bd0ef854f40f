// The busiest tenants and callers of all gateways.

import { Actor } from '../components/actor.js';
import { Badge, Name } from '../components/basics.js';
import { Card, Page } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { table } from '../components/table.js';
import { call } from '../lib/api.js';
import { formatBytes, formatCount, formatDuration, plural } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { linkTo } from '../lib/router.js';
import { me } from '../lib/session.js';

/** Gateways report no more often. */
const REFRESH_MS = 2000;
const ROWS_MAX = 20;

/** @typedef {import('../components/table.js').Column<Api.ActivityRow>} Column */

/** @type {(count: number, tone: import('../components/basics.js').Tone) => View} */
const problems = (count, tone) =>
  count > 0 ? html`<${Badge} tone=${tone}>${formatCount(count)}<//>` : html`<span class="muted">0</span>`;

/**
 * The latency is 0 if no timed request has ended.
 * @type {(us: number) => string}
 */
const latency = (us) => formatDuration(us > 0 ? us / 1000 : null);

/** @type {(title: string, cell: Column['cell']) => Column} */
const figure = (title, cell) => ({ title, cell, kind: 'number', width: '5.75rem' });

const FIGURES = [
  figure('Requests', (row) => formatCount(row.requests)),
  figure('Received', (row) => formatBytes(row.received_bytes)),
  figure('Sent', (row) => formatBytes(row.sent_bytes)),
  { ...figure('4xx', (row) => problems(row.client_errors, 'neutral')), optional: true },
  figure('5xx', (row) => problems(row.server_errors, 'bad')),
  figure('Throttled', (row) => problems(row.throttled, 'warn')),
  figure('Mean', (row) => latency(row.latency_mean_us)),
  { ...figure('Max', (row) => latency(row.latency_max_us)), optional: true },
];

/** @type {Column['cell']} */
function tenantCell({ tenant, tenant_name: name }) {
  if (!name) return html`<span class="muted"><${Name} text=${tenant ?? 'Not authenticated'} /></span>`;
  return html`<a href=${linkTo('usage', name)}><${Name} text=${name} /></a>`;
}

/** @type {Column['cell']} */
const callerCell = ({ caller, tenant_name: tenant }) =>
  html`<${Actor} name=${caller ?? ''} tenant=${me().administrator ? tenant : null} />`;

/** @type {(label: string, first: Column, rows: Api.ActivityRow[]) => View} */
function ranking(label, first, rows) {
  const list = table(rows, {
    label,
    columns: [first, ...FIGURES],
    key: ({ tenant, tenant_name: name, caller }) => `${tenant}/${name}/${caller}`,
    empty: html`<${Empty} icon="flame" title="No recent requests" />`,
  });
  return html`<div class="activity"><${Card} title=${label} flush>${list}<//></div>`;
}

/** @type {(activity: Api.Activity) => View} */
const content = ({ tenants, callers }) => html`
  ${ranking(me().administrator ? 'Busiest tenants' : 'Total', { title: 'Tenant', cell: tenantCell }, tenants)}
  ${ranking('Busiest callers', { title: 'Caller', cell: callerCell }, callers)}
  <small>
    4xx counts the client's errors and 5xx the server's. Throttled requests were refused or delayed by a limit. Mean and
    Max are latencies, without the time spent waiting for the client.
  </small>
`;

/** @type {() => View} */
export const Activity = () => {
  const query = useQuery((signal) => call('GET activity', { query: { limit: ROWS_MAX }, signal }), [], REFRESH_MS);
  const { data } = query;
  const source = data?.gateways ? `, on ${plural(data.gateways, 'gateway')}` : '';
  const description =
    data && `Totals of the last ${plural(data.window_s, 'second')}${source}, ranked by requests and bytes.`;
  return html`
    <${Page} title="Activity" description=${description}>
      ${data ? content(data) : html`<${Card} flush>${loaded(query, content)}<//>`}
    <//>
  `;
};
