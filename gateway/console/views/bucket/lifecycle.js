// A bucket's lifecycle rules.

import { Badge, Field, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { formatBytes, formatTime, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { AccessRow } from '../share/parts.js';
import {
  Section,
  changeRules,
  element,
  elements,
  field,
  opener,
  removeButton,
  removeRule,
  textOf,
  useSetting,
} from './setting.js';

/** What a rule can delete, with the XML elements of the action and of its number of days. */
const ACTIONS = [
  { what: 'old versions', name: 'NoncurrentVersionExpiration', days: 'NoncurrentDays' },
  { what: 'current files', name: 'Expiration', days: 'Days' },
  { what: 'unfinished uploads', name: 'AbortIncompleteMultipartUpload', days: 'DaysAfterInitiation' },
];

/** @type {(rule: string) => string[]} */
function describe(rule) {
  /** @type {(name: string, phrase: (text: string) => string) => string} */
  const part = (name, phrase) => textOf(rule, name) && phrase(textOf(rule, name));
  return [
    part('Prefix', (prefix) => `Paths starting with ${prefix}`) || 'All paths',
    ...elements(rule, 'Tag').map((tag) => `Tagged ${textOf(tag, 'Key')}=${textOf(tag, 'Value')}`),
    part('ObjectSizeGreaterThan', (size) => `Over ${formatBytes(Number(size))}`),
    part('ObjectSizeLessThan', (size) => `Under ${formatBytes(Number(size))}`),
    ...ACTIONS.map(({ what, days }) => part(days, (count) => `Deletes ${what} after ${plural(Number(count), 'day')}`)),
    part('Date', (date) => `Deletes current files from ${formatTime(date)}`),
    part('NewerNoncurrentVersions', (count) => `Keeps ${plural(Number(count), 'old version')}`),
    part('ExpiredObjectDeleteMarker', (isOn) => (isOn === 'true' ? 'Removes delete markers without versions' : '')),
  ].filter(Boolean);
}

/** @type {(props: { list: import('./setting.js').RuleList }) => View} */
const RuleDialog = ({ list }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = ({ name, prefix, action, days }) => {
    const chosen = ACTIONS[Number(action)];
    const head = field('ID', name.trim()) + element('Filter', field('Prefix', prefix)) + field('Status', 'Enabled');
    return changeRules(list, (rules) => [...rules, head + element(chosen.name, field(chosen.days, days))]);
  };
  return html`
    <${Dialog} title="New lifecycle rule" submit="Save rule" onSubmit=${submit}>
      <${Field} label="Name"><input name="name" placeholder="Optional" autofocus autocomplete="off" /><//>
      <${Field} label="Path starts with" hint="Within the bucket and without a leading slash, such as logs/">
        <input name="prefix" placeholder="All paths" pattern="[^\\/].*" autocomplete="off" autocapitalize="off" />
      <//>
      <${Field} label="Action">
        <select name="action">
          ${ACTIONS.map(({ what }, index) => html`<option value=${index}>Delete ${what}</option>`)}
        </select>
      <//>
      <${Field} label="Days" hint="Since the version was replaced, the file written or the S3 upload started.">
        <input name="days" type="number" min="1" required />
      <//>
      <${Notice} tone="warn">The rule also deletes what is already that old.<//>
    <//>
  `;
};

/** @type {(props: { bucket: string }) => View} */
export const Lifecycle = ({ bucket }) => {
  const list = { bucket, setting: 'lifecycle', root: 'LifecycleConfiguration', rule: 'Rule' };
  const query = useSetting(list);
  const rows = elements(query.data ?? '', list.rule).map((rule) => {
    const name = textOf(rule, 'ID');
    return html`<${AccessRow} key=${name} icon="clock" name=${name} details=${describe(rule)}>
      ${textOf(rule, 'Status') === 'Disabled' && html`<${Badge}>Disabled<//>`}
      ${removeButton(name, () => removeRule(list, rule))}
    <//>`;
  });
  const state = rows.length > 0 ? 'These rules run every six hours.' : 'No rules. Nothing is deleted automatically.';
  const add = opener('Add', 'Add a lifecycle rule', html`<${RuleDialog} list=${list} />`);
  return html`<${Section} title="Lifecycle" query=${query} state=${state} action=${add}>
    <ul class="access-list">
      ${rows}
    </ul>
  <//>`;
};
