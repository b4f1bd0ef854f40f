// The card that shows a tenant's rate limits, and the dialog that edits them.

import { Button, Field, Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { Card, Facts } from '../../components/layout.js';
import { loaded } from '../../components/states.js';
import { toast } from '../../components/toasts.js';
import { call, send } from '../../lib/api.js';
import { formatCount, formatLikeLimit } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { me } from '../../lib/session.js';
import { exactSize, requireUnit } from './quota.js';

const RELOAD_MS = 15_000;

/** @type {[keyof Api.RateLimits, string][]} */
const LIMITS = [
  ['requests_per_s', 'Requests'],
  ['read_bytes_per_s', 'Downloads'],
  ['write_bytes_per_s', 'Uploads'],
];

/** @type {(name: keyof Api.RateLimits) => boolean} */
const isBandwidth = (name) => name !== 'requests_per_s';

/** @type {(props: { tenant: Api.Usage, limits: Api.RateLimits }) => View} */
const RateLimitsDialog = ({ tenant, limits }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const save = async (fields) => {
    /** @type {Record<string, string | number | null>} */
    const body = {};
    for (const [name, label] of LIMITS) {
      const text = fields[name].trim().replace(/\/s$/, '');
      body[name] = text === '' ? null : isBandwidth(name) ? requireUnit(text, label) : Number(text);
    }
    await send('PUT tenants/{tenant}/limits', { params: { tenant: tenant.tenant }, body });
    toast(`Changed the rate limits of ${tenant.name}.`);
  };
  const fields = LIMITS.map(([name, label], index) => {
    const limit = limits[name];
    const initial = limit === null ? '' : isBandwidth(name) ? exactSize(limit) : String(limit);
    const rules = isBandwidth(name) ? { autocomplete: 'off' } : { type: 'number', min: 1 };
    return html`<${Field} label="${label} per second">
      <input name=${name} defaultValue=${initial} placeholder="No limit" autofocus=${index === 0} ...${rules} />
    <//>`;
  });
  return html`
    <${Dialog} title=${html`Rate limits of <${Name} text=${tenant.name} />`} submit="Save" onSubmit=${save}>
      <p>Limits apply per gateway. Transfers are slowed, and excess requests are refused until the client retries.</p>
      ${fields[0]}
      <div class="stack tight">
        <div class="fields">${fields.slice(1)}</div>
        <small>Such as 10MB or 512 KiB.</small>
      </div>
    <//>
  `;
};

/** @type {(limits: Api.RateLimits) => View} */
function facts(limits) {
  const items = LIMITS.map(([name, label]) => {
    const limit = limits[name];
    if (limit === null) return [label, 'No limit'];
    return [label, `${isBandwidth(name) ? formatLikeLimit(limit) : formatCount(limit)} per second`];
  });
  return html`<${Facts} items=${items} />`;
}

/** @type {(props: { tenant: Api.Usage }) => View} */
export const RateLimits = ({ tenant }) => {
  const query = useQuery(
    (signal) => call('GET tenants/{tenant}/limits', { params: { tenant: tenant.tenant }, signal }),
    [tenant.tenant],
    RELOAD_MS,
  );
  const edit = () => openDialog(html`<${RateLimitsDialog} tenant=${tenant} limits=${query.data} />`);
  const actions =
    me().access !== 'read' && html`<${Button} icon="gauge" disabled=${!query.data} onClick=${edit}>Edit limits<//>`;
  return html`
    <${Card} title="Rate limits" description="They apply per gateway." actions=${actions}>${loaded(query, facts)}<//>
  `;
};
