// The overview: whether the cluster is healthy, and what to do if it is not.

import { Card, Page } from '../components/layout.js';
import { loaded } from '../components/states.js';
import { ApiError, call } from '../lib/api.js';
import { formatDuration, plural } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { probe } from '../lib/probe.js';
import { useQuery } from '../lib/query.js';
import { Name } from '../components/basics.js';
import { DeletedSpace } from './overview/deleted-space.js';
import { Figures, LargestTenants } from './overview/figures.js';
import { findingsOf } from './overview/findings.js';
import { GUIDES } from './overview/guides.js';
import { Health } from './overview/health.js';
import { Savings } from './overview/savings.js';
import { Traffic } from './overview/traffic.js';

const REFRESH_MS = 2000;

/** @typedef {{ status: Api.Status | null, findings: import('./overview/findings.js').Finding[] }} Report */

/**
 * Returns the usages to compare with quotas. The status lacks distinct bytes, so a byte limit needs the tenant list.
 * @param {Api.Status} status
 * @param {AbortSignal} signal
 * @returns {Promise<Api.Usage[]>}
 */
async function loadUsages(status, signal) {
  const reported = status.filer?.tenants ?? [];
  if (reported.every(({ quota }) => quota.hard_bytes === null && quota.soft_bytes === null)) return reported;
  // A failure must not hide the cluster's state.
  const page = await call('GET tenants', { query: { limit: reported.length }, signal }).catch(() => null);
  return page?.tenants ?? [];
}

/** @type {(signal: AbortSignal) => Promise<Report>} */
async function load(signal) {
  try {
    const status = await call('GET cluster/status', { signal });
    return { status, findings: findingsOf(status, await loadUsages(status, signal)) };
  } catch (error) {
    if (!(error instanceof ApiError) || ![503, 504].includes(error.status)) throw error;
    // The status needs a filer to check the token. The public readiness check tells an outage from an overload.
    /** @type {Api.Readiness | undefined} */
    const readiness = await (await probe('readyz'))?.json();
    if (readiness?.ready !== false) throw error;
    const details = readiness.not_ready.map(([, reason]) => reason);
    return {
      status: null,
      findings: [{ tone: 'bad', title: 'The cluster is not ready', details, action: GUIDES.quorum }],
    };
  }
}

/** @type {(status: Api.Status) => View} */
function summaryOf({ gateway, replicas, backups, offsite }) {
  const ageS = backups?.newest_age_s;
  const pointAgeMs = offsite?.point_age_ms;
  const facts = [
    `Haystore ${gateway.version}`,
    replicas !== null && `${plural(replicas, 'replica')} of each volume`,
    typeof ageS === 'number' && `last backup ${formatDuration(ageS * 1000)} ago`,
    typeof pointAgeMs === 'number' && `off-site recovery point ${formatDuration(pointAgeMs)} old`,
  ];
  return html`<${Name} text=${facts.filter(Boolean).join(' · ')} wrap />`;
}

/** @type {(report: Report) => View} */
const content = ({ status, findings }) => html`
  <${Health} health=${status ? status.health : 'critical'} findings=${findings} />
  <${Figures} status=${status} />
  ${
    status &&
    html`<${Traffic} />
      <div class="columns"><${Savings} /><${LargestTenants} tenants=${status.filer?.tenants} /></div>
      <${DeletedSpace} status=${status} />`
  }
`;

/** @type {() => View} */
export const Overview = () => {
  const query = useQuery(load, [], REFRESH_MS);
  return html`
    <${Page} title="Overview" actions=${query.data?.status && html`<small>${summaryOf(query.data.status)}</small>`}>
      ${query.data ? content(query.data) : html`<${Card} flush>${loaded(query, content)}<//>`}
    <//>
  `;
};
