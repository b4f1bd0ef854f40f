// The cluster's tenants, with their usage, quotas and tier weights.

import { Badge, Button, Meter, Name } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { perform } from '../components/toasts.js';
import { call } from '../lib/api.js';
import { formatCount, formatLikeLimit, visible } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { usePages, useQuery } from '../lib/query.js';
import { linkTo } from '../lib/router.js';
import { me } from '../lib/session.js';
import { DeleteTenantDialog, RenameTenantDialog, SuspendTenantDialog } from './account/change-tenant.js';
import { CreateTenantDialog } from './account/create-tenant.js';
import { QuotaDialog } from './account/quota-dialog.js';
import { bytesOf, isAtHardLimit, objectsOf } from './account/quota.js';
import { TrashPeriodDialog } from './account/trash-period.js';

const PAGE_SIZE = 50;
const RELOAD_MS = 15_000;

/** @type {(label: string, used: number, limit: number | null, format: typeof formatLikeLimit) => View} */
const usageCell = (label, used, limit, format) => html`
  <div class="stack tight usage-cell">
    <span>${format(used, limit)}${limit !== null && html`<span class="muted"> of ${format(limit)}</span>`}</span>
    ${limit !== null && html`<${Meter} label=${label} value=${used} max=${limit} />`}
  </div>
`;

/** @type {(tenant: Api.Tenant) => View} */
function stateCell(tenant) {
  if (tenant.suspended) return html`<${Badge}>Suspended<//>`;
  if (isAtHardLimit(tenant)) return html`<${Badge} tone="bad">Quota reached<//>`;
  if (tenant.warnings.length > 0) return html`<${Badge} tone="warn">Over soft limit<//>`;
  return html`<${Badge} tone="good">Active<//>`;
}

/** @type {(tenant: Api.Tenant) => View} */
function actionsCell(tenant) {
  const { name, suspended } = tenant;
  const [isOwn, canWrite] = [tenant.tenant === me().tenant, me().access !== 'read'];
  // The server protects the tenant that holds the administrator's key.
  const canChange = canWrite && !isOwn;
  /** @type {(view: string, path: string) => () => void} */
  const go = (view, path) => () => location.assign(linkTo(view, path));
  /** @type {(dialog: unknown) => () => void} */
  const open = (dialog) => () => openDialog(html`<${dialog} tenant=${tenant} />`);
  const resume = () =>
    perform(() => call('POST tenants/{tenant}/resume', { params: { tenant: tenant.tenant } }), `Resumed ${name}.`);
  const items = [
    { text: 'Files', icon: 'folder', run: go('files', isOwn ? '/' : `/tenant:${name}/`) },
    { text: 'Usage', icon: 'chart-area', run: go('usage', name) },
    { text: 'Access keys', icon: 'key-round', run: go('keys', name) },
    { text: 'Audit log', icon: 'scroll-text', run: go('audit', name) },
    canWrite && { text: 'Edit quota', icon: 'gauge', run: open(QuotaDialog) },
    canWrite && { text: 'Trash period', icon: 'clock', run: open(TrashPeriodDialog) },
    canChange && { text: 'Rename', icon: 'pencil', run: open(RenameTenantDialog) },
    canChange && !suspended && { text: 'Suspend', icon: 'pause', run: open(SuspendTenantDialog) },
    canChange && Boolean(suspended) && { text: 'Resume', icon: 'play', run: resume },
    canChange && { text: 'Delete', icon: 'trash', run: open(DeleteTenantDialog), danger: true },
  ];
  return html`<${Menu} label="Actions for ${visible(name)}" items=${items} />`;
}

/**
 * Returns the column of tier weights, or none if the gateway does not report them.
 * @param {Api.TierStatus} [tiers]
 * @returns {import('../components/table.js').Column<Api.Tenant>[]}
 */
function weightColumns(tiers) {
  if (!tiers?.tenant_weights) return [];
  const weights = new Map(Object.entries(tiers.tenant_weights));
  /** @type {(tenant: Api.Tenant) => View} */
  const cell = ({ tenant, name }) =>
    weights.get(tenant) ?? weights.get(name) ?? html`<span class="muted">${tiers.default_weight} (default)</span>`;
  return [{ title: 'Tier weight', width: '7rem', kind: 'number', cell }];
}

/** @type {() => View} */
export const Tenants = () => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const { tenants, next } = await call('GET tenants', { query: { after, limit: PAGE_SIZE }, signal });
      return { items: tenants, next };
    },
    [],
    RELOAD_MS,
  );
  const weights = weightColumns(useQuery((signal) => call('GET tiers', { signal }), []).data);
  const create = () => openDialog(html`<${CreateTenantDialog} />`);
  const actions =
    me().access !== 'read' && html`<${Button} kind="primary" icon="plus" onClick=${create}>Create tenant<//>`;
  const list = pagedTable(pages, {
    label: 'Tenants',
    key: ({ tenant }) => tenant,
    empty: html`<${Empty} icon="building" title="No tenants" />`,
    columns: [
      {
        title: 'Tenant',
        cell: ({ name }) =>
          html`<a href=${linkTo('usage', name)}
            ><strong><${Name} text=${name} /></strong
          ></a>`,
      },
      { title: 'State', width: '8.5rem', cell: stateCell },
      {
        title: 'Storage',
        width: '23%',
        cell: (row) => usageCell('Storage', bytesOf(row), row.quota.hard_bytes, formatLikeLimit),
      },
      {
        title: 'Objects',
        width: '19%',
        cell: (row) => usageCell('Objects', objectsOf(row), row.quota.hard_objects, formatCount),
      },
      ...weights,
      { title: 'Actions', width: '3.75rem', kind: 'actions', cell: actionsCell },
    ],
  });
  return html`
    <${Page} title="Tenants" description="Each tenant has its own files, keys and quota." actions=${actions}>
      <div class="corner-actions"><${Card} flush>${list}<//></div>
      ${
        weights.length > 0 &&
        html`<small>
          A higher tier weight keeps more of a tenant's data on the hot tier. To change it, run${' '}
          <code>hay tenant weight NAME WEIGHT</code> (0 to 64).
        </small>`
      }
    <//>
  `;
};
