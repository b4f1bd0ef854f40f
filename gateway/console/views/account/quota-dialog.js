// The dialog that edits a tenant's quota.

import { Field, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { messageOf, send } from '../../lib/api.js';
import { formatLikeLimit, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { bytesOf, countsDistinct, exactSize, objectsOf, requireUnit } from './quota.js';

/** @type {[keyof Api.Quota, string][]} */
const LIMITS = [
  ['hard_bytes', 'Storage, hard limit'],
  ['soft_bytes', 'Storage, soft limit'],
  ['hard_objects', 'Objects, hard limit'],
  ['soft_objects', 'Objects, soft limit'],
];

/**
 * Returns a tenant's current quota. Sizes are the digits that the server sent, because a number is rounded above 8 PiB.
 * @param {string} tenant
 * @returns {Promise<Record<string, string | number | null>>}
 */
async function readQuota(tenant) {
  /** @type {(name: string, value: unknown, context?: { source?: string }) => unknown} */
  const keepDigits = (name, value, context) => (name.endsWith('_bytes') && value ? (context?.source ?? value) : value);
  const response = await send('GET tenants/{tenant}', { params: { tenant } });
  return JSON.parse(await response.text(), keepDigits).quota;
}

/** @type {(tenant: string, count: string) => Promise<void>} */
async function setCount(tenant, count) {
  await send('PUT tenants/{tenant}/quota/count', { params: { tenant }, body: { count } }).catch((error) => {
    throw new Error(`The limits were saved, but changing what they count failed. ${messageOf(error)}`);
  });
}

/** @type {(props: { tenant: Api.Usage }) => View} */
export const QuotaDialog = ({ tenant }) => {
  const count = countsDistinct(tenant) ? 'distinct' : 'logical';
  /** @type {(name: keyof Api.Quota) => string} */
  const initial = (name) => {
    const limit = tenant.quota[name];
    return limit === null ? '' : name.endsWith('_bytes') ? exactSize(limit) : String(limit);
  };
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const save = async (fields) => {
    // The request replaces all four limits, so untouched ones are sent back as the server has them now.
    const body = await readQuota(tenant.tenant);
    for (const [name, label] of LIMITS) {
      const text = fields[name].trim();
      if (text === initial(name)) continue;
      body[name] = text === '' ? null : name.endsWith('_bytes') ? requireUnit(text, label) : Number(text);
    }
    await send('PUT tenants/{tenant}/quota', { params: { tenant: tenant.tenant }, body });
    if (fields.count !== count) await setCount(tenant.tenant, fields.count);
    toast(`Changed the quota of ${tenant.name}.`);
  };
  /** @type {(limit: (typeof LIMITS)[number], index: number) => View} */
  const field = ([name, label], index) => {
    const rules = name.endsWith('_bytes')
      ? { autocomplete: 'off' }
      : { type: 'number', min: 0, max: Number.MAX_SAFE_INTEGER };
    return html`<${Field} label=${label}>
      <input name=${name} defaultValue=${initial(name)} placeholder="No limit" autofocus=${index === 0} ...${rules} />
    <//>`;
  };
  const fields = LIMITS.map(field);
  return html`
    <${Dialog} title=${html`Quota of <${Name} text=${tenant.name} />`} submit="Save" onSubmit=${save}>
      <p>A hard limit rejects writes that would exceed it. A soft limit only warns.</p>
      <div class="stack tight">
        <div class="fields">${fields.slice(0, 2)}</div>
        <small>Such as 1.5TB or 500 GiB. In use: ${formatLikeLimit(bytesOf(tenant), tenant.quota.hard_bytes)}.</small>
      </div>
      <${Field}
        label="Storage counts"
        hint="With distinct data, copies and snapshots cost only what changes. Objects always count in full."
      >
        <select name="count">
          <option value="logical" defaultSelected=${count === 'logical'}>Every file in full</option>
          <option value="distinct" defaultSelected=${count === 'distinct'}>Distinct data</option>
        </select>
      <//>
      <div class="stack tight">
        <div class="fields">${fields.slice(2)}</div>
        <small>Files and folders. In use: ${plural(objectsOf(tenant), 'object')}.</small>
      </div>
    <//>
  `;
};
