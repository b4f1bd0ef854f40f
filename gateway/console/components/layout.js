// The parts from which a view is assembled.

import { html } from '../lib/preact.js';

/** @type {(props: { title: View, description?: View, actions?: View, children: View }) => View} */
export const Page = ({ title, description, actions, children }) => html`
  <header class="page-header">
    <div>
      <h1>${title}</h1>
      ${description && html`<p class="muted">${description}</p>`}
    </div>
    ${actions && html`<div class="row">${actions}</div>`}
  </header>
  ${children}
`;

/**
 * With `flush`, the content has no padding, as a table needs.
 * @type {(props: { title?: View, description?: View, actions?: View, flush?: boolean, children: View }) => View}
 */
export const Card = ({ title, description, actions, flush, children }) => html`
  <section class="card">
    ${
      title &&
      html`<header>
        <div>
          <h2>${title}</h2>
          ${description && html`<p class="muted">${description}</p>`}
        </div>
        ${actions && html`<div class="row">${actions}</div>`}
      </header>`
    }
    <div class=${flush ? 'card-flush' : 'card-body'}>${children}</div>
  </section>
`;

/**
 * A headline figure. Put several in an element of class `stats`.
 * @type {(props: { label: string, value: View, detail?: View, children?: View }) => View}
 */
export const Stat = ({ label, value, detail, children }) => html`
  <div class="card stat">
    <span class="muted">${label}</span><strong>${value}</strong>${children} ${detail && html`<small>${detail}</small>`}
  </div>
`;

/**
 * Labelled values.
 * @type {(props: { items: [View, View][] }) => View}
 */
export const Facts = ({ items }) => html`
  <dl class="facts">
    ${items.map(
      ([label, value]) =>
        html`<dt>${label}</dt>
          <dd>${value}</dd>`,
    )}
  </dl>
`;
