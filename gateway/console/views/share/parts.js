// Form controls and list rows that the sharing views have in common.

import { Button, Field, Icon, Name, Notice } from '../../components/basics.js';
import { perform } from '../../components/toasts.js';
import { messageOf } from '../../lib/api.js';
import { formatTime } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { refresh } from '../../lib/query.js';
import { me } from '../../lib/session.js';

/** @typedef {import('../../components/basics.js').IconName} IconName */
/** @typedef {Record<string, string>} Fields */

const DAY_MS = 86_400_000;

/** @type {() => boolean} */
export const canWrite = () => me().access !== 'read';

/**
 * Returns the name in `tenant:NAME`, `user:NAME` or `group:NAME`.
 * @type {(subject: string) => string}
 */
export const withoutKind = (subject) => subject.slice(subject.indexOf(':') + 1);

/**
 * Splits a path into the tenant whose tree it selects, and the path within that tree.
 * @param {string} path
 * @returns {{ tenant: string, inner: string, isOwn: boolean }}
 */
export function locate(path) {
  const [, tenant = me().tenant_name, inner] = /^(?:\/tenant:([^/]+))?(.*)$/s.exec(path) ?? [];
  return { tenant, inner: inner || '/', isOwn: tenant === me().tenant_name };
}

/**
 * Splits a comma-separated list.
 * @type {(text: string) => string[]}
 */
export const splitNames = (text) =>
  text
    .split(',')
    .map((name) => name.trim())
    .filter(Boolean);

/**
 * Lists the first `max` names, and counts the rest.
 * @type {(names: string[], max: number) => string}
 */
export const someOf = (names, max) =>
  names.slice(0, max).join(', ') + (names.length > max ? ` and ${names.length - max} more` : '');

/** @type {(props: { options: [string | number, string][] }) => View} */
export const Options = ({ options }) => options.map(([value, text]) => html`<option value=${value}>${text}</option>`);

/** @type {(props: { viewerOnly?: boolean, hint?: string }) => View} */
export const LevelField = ({ viewerOnly, hint }) => {
  const levels = [
    ['viewer', 'Viewer: read'],
    ['editor', 'Editor: also write and delete'],
    ['owner', 'Owner: also share'],
  ];
  return html`<${Field} label="Access" hint=${hint}>
    <select name="permission">
      <${Options} options=${viewerOnly ? levels.slice(0, 1) : levels} />
    </select>
  <//>`;
};

/** @type {() => View} */
export const ExpiryField = () => {
  const options = [
    ['', 'Never'],
    [1, 'In 1 day'],
    [7, 'In 7 days'],
    [30, 'In 30 days'],
    [90, 'In 90 days'],
    [365, 'In 1 year'],
  ];
  return html`<${Field} label="Expires"
    ><select name="days">
      <${Options} options=${options} /></select
  ><//>`;
};

/**
 * Returns the time that an `ExpiryField` selects.
 * @type {(fields: Fields) => string | null}
 */
export const expiryOf = ({ days }) => (days ? new Date(Date.now() + Number(days) * DAY_MS).toISOString() : null);

/** @type {(time: string | null) => string} */
export const formatExpiry = (time) => (time ? formatTime(time) : 'Never');

/** @type {(time: string | null) => boolean} */
export const hasPassed = (time) => time !== null && Date.parse(time) <= Date.now();

/**
 * A form within a dialog that stays open after it is submitted.
 * @type {(props: { submit: string, hint?: View, children: View,
 *   onSubmit: (fields: Fields, form: HTMLFormElement) => Promise<unknown> }) => View}
 */
export const InlineForm = ({ submit, hint, children, onSubmit }) => {
  const [state, setState] = useState({ isBusy: false, error: '' });
  /** @type {(event: On<HTMLFormElement>) => Promise<void>} */
  const send = async (event) => {
    event.preventDefault();
    if (state.isBusy) return;
    const form = event.currentTarget;
    const fields = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
    setState({ isBusy: true, error: '' });
    const error = await onSubmit(Object.fromEntries(fields), form).then(() => '', messageOf);
    setState({ isBusy: false, error });
    refresh();
  };
  return html`
    <form class="stack" autocomplete="off" onSubmit=${send}>
      ${children} ${state.error && html`<${Notice} tone="bad"><${Name} text=${state.error} wrap /><//>`}
      <div class="share-submit">
        <small>${hint}</small>
        <${Button} type="submit" kind="primary" aria-busy=${state.isBusy}>${submit}<//>
      </div>
    </form>
  `;
};

/**
 * A button that acts without confirmation, and ignores clicks until the server has responded.
 * @type {(props: { run: () => Promise<unknown>, success?: string, label: string, kind?: 'primary', children: View })
 *   => View}
 */
export const ActionButton = ({ run, success, label, kind, children }) => {
  const [isBusy, setBusy] = useState(false);
  const act = async () => {
    if (isBusy) return;
    setBusy(true);
    await perform(run, success);
    setBusy(false);
  };
  return html`<${Button} small kind=${kind} label=${label} aria-disabled=${isBusy} onClick=${act}>${children}<//>`;
};

/**
 * An item of a list of class `access-list`. The children are its badges and buttons.
 * @type {(props: { icon: IconName, name: string, details?: (string | false | null)[], children?: View }) => View}
 */
export const AccessRow = ({ icon, name, details = [], children }) => {
  const detail = details.filter((text) => typeof text === 'string');
  return html`
    <li>
      <span class="access-icon"><${Icon} name=${icon} /></span>
      <div class="access-text">
        <strong><${Name} text=${name} /></strong>
        <small>${detail.map((text, index) => html`${index > 0 && ' · '}<${Name} text=${text} wrap />`)}</small>
      </div>
      <div class="line">${children}</div>
    </li>
  `;
};

/**
 * A name with its icon, for a table's first column.
 * @type {(props: { icon: IconName, text: string, href?: string }) => View}
 */
export const IconLabel = ({ icon, text, href }) => {
  const content = html`<${Icon} name=${icon} /><${Name} text=${text} />`;
  return href
    ? html`<a class="line icon-label" href=${href}>${content}</a>`
    : html`<span class="line icon-label">${content}</span>`;
};
