// The dialog with a bucket's settings.

import { Field, Name, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { plural } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { me } from '../../lib/session.js';
import { Events } from './events.js';
import { Lifecycle } from './lifecycle.js';
import { Section, element, field, opener, save, textOf, useSetting } from './setting.js';

/** @type {Record<string, string>} */
const VERSIONING = {
  '': 'Off. A write replaces the file.',
  Enabled: 'On. Overwritten and deleted files are kept as versions.',
  Suspended: 'Suspended. Only the versions that were written while it was on are safe from the next write.',
};

/** @type {Record<string, string>} */
const LOCK_MODES = {
  '': 'S3 clients can still lock single versions.',
  GOVERNANCE: 'Only an owner can delete a new version before its period ends.',
  COMPLIANCE: 'Not even an administrator can delete a new version before its period ends.',
};

/** @type {(props: { bucket: string, isOn: boolean }) => View} */
const VersioningDialog = ({ bucket, isOn }) => {
  const status = field('Status', isOn ? 'Suspended' : 'Enabled');
  const submit = () => save({ bucket, setting: 'versioning' }, element('VersioningConfiguration', status));
  return isOn
    ? html`<${Dialog} title="Suspend versioning" submit="Stop keeping versions" danger onSubmit=${submit}>
        <p>The versions that were written while versioning was on stay.</p>
        <${Notice} tone="warn"
          >The next write or delete of a file removes its content from before versioning was turned on, and anything
          written while it is suspended. The file's Versions mark this as "Replaced next".<//
        >
      <//>`
    : html`<${Dialog} title="Turn on versioning" submit="Keep versions" onSubmit=${submit}>
        <p>Versions count against the quota. A lifecycle rule can delete old ones.</p>
        <${Notice} tone="warn"
          >Folders can then never be renamed, nor files moved in or out, even if you suspend versioning.<//
        >
      <//>`;
};

/** @type {(props: { bucket: string, xml: string }) => View} */
const LockDialog = ({ bucket, xml }) => {
  const [mode, setMode] = useState(textOf(xml, 'Mode'));
  const current = textOf(xml, 'Years') ? 'Years' : 'Days';
  /** @type {(fields: Record<string, string>) => Promise<unknown>} */
  const submit = ({ period, unit }) => {
    const rule = mode && element('Rule', element('DefaultRetention', field('Mode', mode), field(unit, period)));
    const document = element('ObjectLockConfiguration', field('ObjectLockEnabled', 'Enabled'), rule);
    return save({ bucket, setting: 'object-lock' }, document);
  };
  return html`
    <${Dialog} title="Object lock" submit=${xml ? 'Save' : 'Turn on permanently'} danger=${!xml} onSubmit=${submit}>
      ${
        !xml &&
        html`<${Notice} tone="warn"
          >Object lock and versioning then stay on, and the tenant cannot be deleted while it has this bucket.<//
        >`
      }
      <${Field} label="Default retention" hint=${LOCK_MODES[mode]}>
        <select
          value=${mode}
          autofocus
          onChange=${(/** @type {On<HTMLSelectElement>} */ event) => setMode(event.currentTarget.value)}
        >
          <option value="">None</option>
          <option value="GOVERNANCE">Governance</option>
          <option value="COMPLIANCE">Compliance</option>
        </select>
      <//>
      ${
        mode &&
        html`<div class="fields">
          <${Field} label="Period"
            ><input name="period" type="number" min="1" required defaultValue=${textOf(xml, current)}
          /><//>
          <${Field} label="Unit">
            <select name="unit">
              ${['Days', 'Years'].map((unit) => html`<option defaultSelected=${unit === current}>${unit}</option>`)}
            </select>
          <//>
        </div>`
      }
    <//>
  `;
};

/** @type {(xml: string) => string} */
function describeLock(xml) {
  const [mode, days, years] = ['Mode', 'Days', 'Years'].map((name) => textOf(xml, name));
  if (!mode)
    return xml ? 'On, without a default retention.' : 'Off. It protects versions from deletion, and needs versioning.';
  return `On. New versions are locked for ${plural(Number(days || years), days ? 'day' : 'year')} in ${mode.toLowerCase()} mode.`;
}

/** @type {(props: { bucket: string }) => View} */
const Policy = ({ bucket }) => {
  const address = { bucket, setting: 'policy' };
  const query = useSetting(address);
  const text = query.data && JSON.stringify(JSON.parse(query.data), null, 2);
  const example = {
    Effect: 'Allow',
    Principal: { AWS: `arn:aws:iam::${me().tenant_name}:user/NAME` },
    Action: 's3:GetObject',
    Resource: `arn:aws:s3:::${bucket}/*`,
  };
  /** @type {(fields: Record<string, string>) => Promise<unknown>} */
  const submit = ({ policy }) =>
    // Indentation would count against the size limit.
    save(address, policy.replace(/^ +/gm, '').trim());
  const dialog = html`<${Dialog} size="wide" title="Bucket policy" submit="Save policy" onSubmit=${submit}>
    <${Field} label="Policy as JSON" hint="Leave it empty to remove the policy. A Deny can also bind you.">
      <textarea
        name="policy"
        class="mono"
        rows="16"
        spellcheck=${false}
        autofocus
        defaultValue=${text}
        placeholder=${JSON.stringify({ Version: '2012-10-17', Statement: [example] }, null, 2)}
      />
    <//>
  <//>`;
  const state = text
    ? 'Applies in addition to the permissions under Share.'
    : 'None. A policy allows or denies S3 actions.';
  return html`<${Section}
    title="Policy"
    query=${query}
    state=${state}
    action=${opener('Edit', 'Edit the policy', dialog)}
  >
    ${text && html`<pre class="mono" tabindex="0" role="region" aria-label="Policy">${text}</pre>`}
  <//>`;
};

/** @type {(props: { bucket: string }) => View} */
export const BucketSettings = ({ bucket }) => {
  const versioning = useSetting({ bucket, setting: 'versioning' });
  const lock = useSetting({ bucket, setting: 'object-lock' });
  const status = textOf(versioning.data ?? '', 'Status');
  const isOn = status === 'Enabled';
  const [verb, lockVerb] = [isOn ? 'Suspend' : 'Turn on', lock.data ? 'Change' : 'Turn on'];
  const toggle = opener(verb, `${verb} versioning`, html`<${VersioningDialog} bucket=${bucket} isOn=${isOn} />`);
  const setLock = opener(
    lockVerb,
    `${lockVerb} object lock`,
    html`<${LockDialog} bucket=${bucket} xml=${lock.data} />`,
  );
  return html`
    <${Dialog} size="wide" title=${html`Settings of <${Name} text=${bucket} />`}>
      <${Section} title="Versioning" query=${versioning} state=${VERSIONING[status]} action=${!lock.data && toggle} />
      <${Section} title="Object lock" query=${lock} state=${describeLock(lock.data ?? '')} action=${isOn && setLock} />
      <${Lifecycle} bucket=${bucket} /><${Events} bucket=${bucket} /><${Policy} bucket=${bucket} />
    <//>
  `;
};
