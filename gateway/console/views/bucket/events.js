// The rules that send a bucket's events to webhook targets.

import { Badge, Field } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { call } from '../../lib/api.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { managesTenant } from '../../lib/session.js';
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

/** @type {Record<string, string>} */
const EVENTS = {
  's3:ObjectCreated:*': 'Written',
  's3:ObjectRemoved:*': 'Deleted',
  's3:LifecycleExpiration:*': 'Expired',
};

/** @typedef {Pick<Api.WebhookRule, 'name' | 'target' | 'events' | 'prefix' | 'suffix'>} Rule */

/** @type {(xml: string) => Rule} */
function parseRule(xml) {
  const filters = elements(xml, 'FilterRule').map((filter) => [textOf(filter, 'Name'), textOf(filter, 'Value')]);
  const [, vendor, , , account, queue] = textOf(xml, 'Queue').split(':');
  const target = vendor === 'minio' && queue === 'webhook' ? account : queue;
  const { prefix = '', suffix = '' } = Object.fromEntries(filters);
  return { name: textOf(xml, 'Id'), target, events: elements(xml, 'Event'), prefix, suffix };
}

/** @type {(props: { list: import('./setting.js').RuleList, targets?: string[] }) => View} */
const RuleDialog = ({ list, targets }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const events = Object.keys(EVENTS).filter((event) => fields[event]);
    if (events.length === 0) throw new Error('Choose at least one event.');
    const filters = ['prefix', 'suffix'].map((name) =>
      element('FilterRule', field('Name', name), field('Value', fields[name])),
    );
    const parts = [
      field('Id', fields.name.trim()),
      field('Queue', `arn:aws:sqs:::${fields.target.trim()}`),
      ...events.map((event) => field('Event', event)),
      element('Filter', element('S3Key', ...filters)),
    ];
    await changeRules(list, (rules) => [...rules, parts.join('')]);
  };
  return html`
    <${Dialog} title="New event rule" submit="Save rule" onSubmit=${submit}>
      <${Field} label="Name"><input name="name" placeholder="Optional" autofocus autocomplete="off" /><//>
      <${Field} label="Webhook target">
        ${
          targets
            ? html`<select name="target">
                ${targets.map((target) => html`<option>${target}</option>`)}
              </select>`
            : html`<input name="target" required autocomplete="off" autocapitalize="off" />`
        }
      <//>
      <div class="field" role="group" aria-label="When a file is">
        <span>When a file is</span>
        ${Object.entries(EVENTS).map(
          ([event, text]) =>
            html`<label class="line"><input type="checkbox" name=${event} defaultChecked />${text}</label>`,
        )}
      </div>
      <div class="fields">
        <${Field} label="Path starts with"><input name="prefix" placeholder="Optional" autocomplete="off" /><//>
        <${Field} label="Path ends with"><input name="suffix" placeholder="Optional" autocomplete="off" /><//>
      </div>
    <//>
  `;
};

/** @type {(props: { bucket: string }) => View} */
export const Events = ({ bucket }) => {
  const list = { bucket, setting: 'notification', root: 'NotificationConfiguration', rule: 'QueueConfiguration' };
  const query = useSetting(list);
  // An ordinary user who owns the bucket sees neither the targets nor the native rules.
  const { data: native } = useQuery(
    async (signal) => (managesTenant() ? call('GET webhooks/rules', { query: { path: `/${bucket}/` }, signal }) : null),
    [bucket],
  );
  /** @type {(rule: Rule, remove: () => Promise<unknown>) => View} */
  const row = ({ name, target, events, prefix, suffix }, remove) => {
    const paths = prefix || suffix ? `${prefix}*${suffix}` : 'All paths';
    const details = [paths, events.map((event) => EVENTS[event] ?? event).join(', '), `To ${target}`];
    const isFailing = native?.rules.some((rule) => rule.target === target && rule.failing);
    return html`<${AccessRow} icon="mail" name=${name} details=${details}>
      ${isFailing && html`<${Badge} tone="warn">Not delivering<//>`}${removeButton(name, remove)}
    <//>`;
  };
  const rows = elements(query.data ?? '', list.rule).map((xml) => row(parseRule(xml), () => removeRule(list, xml)));
  for (const rule of native?.rules.filter(({ s3 }) => !s3) ?? []) {
    const remove = () => call('DELETE webhooks/rules', { query: { path: rule.path, name: rule.name } });
    rows.push(row({ ...rule, prefix: rule.path.replace(/^\/?[^/]+\//, '') + rule.prefix }, remove));
  }
  const hasTargets = native?.targets.length !== 0;
  const state = hasTargets
    ? 'A rule reports changed files to a webhook target.'
    : 'An administrator must first add a target, with "hay webhook target set".';
  const add = opener('Add', 'Add an event rule', html`<${RuleDialog} list=${list} targets=${native?.targets} />`);
  return html`<${Section} title="Events" query=${query} state=${state} action=${hasTargets && add}>
    <ul class="access-list">
      ${rows}
    </ul>
  <//>`;
};
