// How an audit record is described, in the list and in its details dialog.

import { Actor } from '../../components/actor.js';
import { Badge, Name, Notice } from '../../components/basics.js';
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

/**
 * Events that share a stored action, each with the detail that identifies it and its label.
 * @type {[Api.Action, RegExp, string][]}
 */
const VARIANTS = [
  ['set_role', /^disabled$/, 'Disable user'],
  ['set_role', /^enabled$/, 'Enable user'],
  ['set_role', /^key disabled/, 'Disable key'],
  ['set_role', /^key enabled/, 'Enable key'],
  ['create_share', /^presigned narrow /, 'Create narrow token'],
  ['create_share', /^presigned /, 'Create presigned URL'],
  ['create_share', /^public /, 'Create public link'],
  ['revoke_share', /^public /, 'Revoke public link'],
  ['configure_bucket', /^document /, 'Apply document'],
  ['configure_bucket', /^link policy/, 'Change link policy'],
  ['configure_bucket', /^auditing .*: on$/, 'Turn on auditing'],
  ['configure_bucket', /^auditing .*: off$/, 'Turn off auditing'],
  ['write', /^(presigned URL: )?(removed|delete)\b/, 'Delete'],
  ['write', /^(presigned URL: )?renamed to /, 'Rename or move'],
];

/**
 * The filter selects by the stored action, so its labels name all the events that share one.
 * @type {Partial<Record<Api.Action, string>>}
 */
const FILTER_LABELS = {
  set_role: 'Set role, disable or enable',
  create_key: 'Create key or S3 session',
  create_share: 'Create share, public link or presigned URL',
  revoke_share: 'Revoke share or public link',
  configure_bucket: 'Configure bucket, auditing or link policy',
  write: 'Write, rename or delete',
};

/** @type {Record<Api.Outcome, string>} */
export const OUTCOMES = { done: 'Succeeded', forbidden: 'Denied', unauthenticated: 'Unauthenticated' };

/** @type {Record<Api.Stream, string>} */
export const CATEGORIES = {
  deeds: 'Administration',
  permissions: 'Permissions',
  shares: 'Shares',
  guests: 'External or audited access',
  guest_changes: 'External or audited changes',
  denials: 'Denials',
};

/** @type {(text: string) => View} */
const muted = (text) => html`<span class="muted">${text}</span>`;

/** @type {(action: Api.Action) => string} */
const labelOf = (action) => ACTIONS[action] ?? capitalize(action.replaceAll('_', ' '));

/** @type {(action: Api.Action) => string} */
export const filterLabelOf = (action) => FILTER_LABELS[action] ?? labelOf(action);

/** @type {(record: Api.Record) => string} */
export function actionOf({ action, detail = '', stream }) {
  const variant = VARIANTS.find(([stored, pattern]) => stored === action && pattern.test(detail));
  if (variant) return variant[2];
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
  // The server omits the name of an actor that the caller may not know.
  if (!name && home) return html`<${Name} text=${`Tenant ${home}`} wrap=${wrap} />`;
  if (!principal && record.detail === 'removed by a lifecycle rule') return muted('Lifecycle rule');
  if (!name) return muted(principal ? 'Name unavailable' : 'Unknown');
  return html`<${Actor} name=${name} tenant=${home} wrap=${wrap} />`;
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
