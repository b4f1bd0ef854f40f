// How an audit record is described, in the list and in its details dialog.

import { Badge, Icon, Name, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { Facts } from '../../components/layout.js';
import { capitalize, formatCount } from '../../lib/format.js';
import { html } from '../../lib/preact.js';

/**
 * The labels that differ from the action's name.
 * @type {Partial<Record<Api.Action, string>>}
 */
const ACTIONS = {
  add_member: 'Add group member',
  remove_member: 'Remove group member',
  set_charging: 'Set charging policy',
  set_chunking: 'Set chunking policy',
  set_encryption: 'Set encryption policy',
};

/** @type {Record<Api.Outcome, string>} */
export const OUTCOMES = { done: 'Succeeded', forbidden: 'Denied', unauthenticated: 'Unauthenticated' };

/** @type {Record<Api.Stream, string>} */
export const CATEGORIES = {
  deeds: 'Administration',
  permissions: 'Permissions',
  shares: 'Shares',
  guests: 'External access',
  guest_changes: 'External changes',
  denials: 'Denials',
};

/** @type {(text: string) => View} */
const muted = (text) => html`<span class="muted">${text}</span>`;

/** @type {(action: Api.Action) => string} */
const labelOf = (action) => ACTIONS[action] ?? capitalize(action.replaceAll('_', ' '));

/**
 * The label of an action in the filter. Two actions cover several kinds of record.
 * @type {(action: Api.Action) => string}
 */
export function filterLabelOf(action) {
  if (action === 'set_role') return 'Set role, disable or enable';
  return action === 'create_key' ? 'Create key or S3 session' : labelOf(action);
}

/** @type {(record: Api.Record) => string} */
export function actionOf({ action, detail, stream }) {
  if (action === 'set_role' && detail === 'disabled') return 'Disable user';
  if (action === 'set_role' && detail === 'enabled') return 'Enable user';
  if (action === 'create_key' && stream === 'guests') return 'Create S3 session';
  return action ? labelOf(action) : 'Unreadable record';
}

/** @type {(record: Api.Record) => View} */
export function outcomeOf({ outcome, count = 1 }) {
  if (!outcome) return html`<${Badge} tone="bad">Corrupt<//>`;
  const tone = outcome === 'done' ? 'good' : outcome === 'forbidden' ? 'bad' : 'warn';
  return html`<${Badge} tone=${tone}>${OUTCOMES[outcome] ?? outcome}${count > 1 && ` ×${formatCount(count)}`}<//>`;
}

/** @type {(record: Api.Record, wrap?: boolean) => View} */
export function tenantOf({ tenant, tenant_name: name }, wrap) {
  return name ? html`<${Name} text=${name} wrap=${wrap} />` : muted(tenant ? 'Deleted tenant' : 'Cluster');
}

/** @type {(record: Api.Record, wrap?: boolean) => View} */
export function actorOf(record, wrap) {
  const { principal, principal_name: name, other_tenant_name: other, stream, action = '' } = record;
  // Only an administrator can change another tenant's accounts.
  const isAccountChange = stream === 'deeds' && /_(tenant|quota|key|user|role|group)$/.test(action);
  if (!name && isAccountChange && record.other_tenant) return 'Administrator';
  // In the remaining categories, the other tenant need not be the actor's.
  const home = ['guests', 'guest_changes', 'denials'].includes(stream) ? other : null;
  // The server omits the name of a deleted actor, and of one that the caller may not know.
  if (!name && home) return html`<${Name} text=${`Tenant ${home}`} wrap=${wrap} />`;
  if (!name) return muted(principal ? 'Name unavailable' : 'Unknown');
  const isUser = name.startsWith('user:');
  return html`<span class="line actor">
    <${Icon} name=${isUser ? 'user' : 'key-round'} /><span class="visually-hidden">${isUser ? 'User' : 'Key'}</span>
    <${Name} text=${name.replace(/^(user|key):/, '') + (home ? ` (${home})` : '')} wrap=${wrap} />
  </span>`;
}

const exactTimes = new Intl.DateTimeFormat(undefined, { dateStyle: 'medium', timeStyle: 'long' });

/** @type {(props: { record: Api.Record }) => View} */
export const RecordDialog = ({ record }) => {
  /** @type {(value?: string | null) => View} */
  const text = (value) => value && html`<${Name} text=${value} wrap />`;
  /** @type {(value?: string | null) => View} */
  const id = (value) => value && html`<span class="mono">${text(value)}</span>`;
  const items = [
    ['Time', record.time && exactTimes.format(new Date(record.time))],
    ['Outcome', outcomeOf(record)],
    ['Actor', actorOf(record, true)],
    ['Tenant', tenantOf(record, true)],
    ['Other tenant', text(record.other_tenant_name) || id(record.other_tenant)],
    ['Object', text(record.object)],
    ['Detail', text(record.detail)],
    ['Category', CATEGORIES[record.stream] ?? record.stream],
    ['Record number', record.number && formatCount(record.number)],
    ['Tenant ID', !record.tenant_name && id(record.tenant)],
    ['Actor ID', id(record.principal)],
    ['Request ID', id(record.request)],
  ];
  return html`
    <${Dialog} title=${actionOf(record)} size="wide">
      ${record.problem && html`<${Notice} tone="bad">${text(record.problem)}. Run <code>hay audit verify</code>.<//>`}
      <${Facts} items=${items.filter(([, value]) => value)} />
    <//>
  `;
};
