// Small elements that all views use.

import { formatPercent, visible } from '../lib/format.js';
import { h, html } from '../lib/preact.js';
import { IRREVERSIBLE } from '../lib/recovery.js';
import ICONS from '../third-party/lucide/icons.js';

/** @typedef {keyof typeof ICONS} IconName */
/** @typedef {'good' | 'warn' | 'bad' | 'info' | 'neutral'} Tone */

/** @type {Record<Tone, IconName>} */
const TONE_ICONS = {
  good: 'circle-check',
  warn: 'triangle-exclamation-point',
  bad: 'circle-exclamation-point',
  info: 'info',
  neutral: 'info',
};

/** @type {(props: { name: IconName }) => View} */
export const Icon = ({ name }) => {
  const shapes = /** @type {[string, object][]} */ (ICONS[name]).map(([tag, attributes]) => h(tag, attributes));
  return html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true">${shapes}</svg>`;
};

/**
 * Text from a user: a name, path, metadata or audit field. It cannot reorder or widen its surroundings. It is cut
 * off after one line unless `wrap` is set.
 * @type {(props: { text: string, wrap?: boolean }) => View}
 */
export const Name = ({ text, wrap }) => {
  const shown = visible(text);
  return html`<bdi class=${wrap ? 'name wrap' : 'name'} title=${wrap ? undefined : shown}>${shown}</bdi>`;
};

/**
 * A button, or with `href` a link that looks like one. A button without children needs a `label`.
 * @type {(props: { kind?: 'primary' | 'danger' | 'quiet', small?: boolean, icon?: IconName, label?: string,
 *   href?: string, children?: View }) => View}
 */
export const Button = ({ kind, small, icon, label, children, ...rest }) => {
  const classes = ['button', kind, small && 'small', !children && 'icon-only'].filter(Boolean).join(' ');
  const attributes = { class: classes, 'aria-label': label, title: label };
  const content = [icon && html`<${Icon} name=${icon} />`, children];
  return h(rest.href ? 'a' : 'button', { type: rest.href ? undefined : 'button', ...attributes, ...rest }, content);
};

/** @type {(props: { tone?: Tone, children: View }) => View} */
export const Badge = ({ tone = 'neutral', children }) => html`<span class="badge ${tone}">${children}</span>`;

/** @type {(props: { tone?: Tone, children: View }) => View} */
export const Notice = ({ tone = 'info', children }) => html`
  <div class="notice ${tone}" role=${tone === 'bad' ? 'alert' : undefined}>
    <${Icon} name=${TONE_ICONS[tone]} />
    <div>${children}</div>
  </div>
`;

/**
 * The warning before any change that cannot be undone. The children say what is lost, or why.
 * @type {(props: { children: View }) => View}
 */
export const Irreversible = ({ children }) =>
  html`<${Notice} tone="warn"><strong>${IRREVERSIBLE}</strong> ${children}<//>`;

/**
 * A bar for `value` out of `max`. Without a tone it shows how full something is, and warns near the limit.
 * @type {(props: { value: number, max: number, label: string, tone?: Tone }) => View}
 */
export const Meter = ({ value, max, label, tone }) => {
  const share = max > 0 ? Math.min(1, value / max) : Number(value > 0);
  const fullness = share >= 0.95 ? 'bad' : share >= 0.8 ? 'warn' : 'info';
  return html`
    <div
      class="meter ${tone ?? fullness}"
      role="meter"
      aria-label=${label}
      aria-valuenow=${Math.round(share * 100)}
      aria-valuetext=${formatPercent(share)}
    >
      ${share > 0 && html`<div style=${{ width: `${share * 100}%` }} />`}
    </div>
  `;
};

/**
 * A labelled form control.
 * @type {(props: { label: string, hint?: View, children: View }) => View}
 */
export const Field = ({ label, hint, children }) => html`
  <label class="field"><span>${label}</span>${children}${hint && html`<small>${hint}</small>`}</label>
`;

/**
 * Buttons of which one is selected.
 * @type {(props: { label: string, options: [string, string][], value: string, onChange: (value: string) => void })
 *   => View}
 */
export const Choice = ({ label, options, value, onChange }) => html`
  <div class="choice" role="group" aria-label=${label}>
    ${options.map(
      ([key, text]) =>
        html`<button type="button" aria-pressed=${key === value} onClick=${() => onChange(key)}>${text}</button>`,
    )}
  </div>
`;
