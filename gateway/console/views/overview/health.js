// The cluster's state, and what to do about each finding.

import { Button, Icon, Meter } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { capitalize, formatCount, sentenceOf } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { linkTo } from '../../lib/router.js';
import { me } from '../../lib/session.js';
import { RepairDialog } from '../cluster/repair.js';
import { GuideDialog } from './guides.js';
import { Message } from './message.js';

/** @typedef {import('./findings.js').Finding} Finding */

const FINDINGS_FOLDED = 5;
const FINDINGS_MAX = 100;

const STATES = {
  healthy: { tone: 'good', icon: 'circle-check', summary: 'The store is serving requests, and no replica is missing.' },
  degraded: {
    tone: 'warn',
    icon: 'triangle-exclamation-point',
    summary: 'The store is serving requests, but is less protected against failures.',
  },
  critical: {
    tone: 'bad',
    icon: 'circle-exclamation-point',
    summary: 'Some requests fail, or some data cannot be read.',
  },
  unknown: { tone: 'neutral', icon: 'info', summary: 'This gateway does not report an overall state.' },
};

/** @type {(action: Finding['action']) => View} */
function actionButton(action) {
  if (typeof action === 'object') {
    return html`<${Button} small onClick=${() => openDialog(html`<${GuideDialog} guide=${action} />`)}>Show how<//>`;
  }
  if (action === 'repair' && me().access !== 'read') {
    return html`<${Button} small icon="wrench" onClick=${() => openDialog(html`<${RepairDialog} />`)}>Repair now<//>`;
  }
  const view = action === 'repair' ? 'servers' : action;
  return html`<${Button} small href=${linkTo(view)}>View ${view === 'lost' ? 'files' : view}<//>`;
}

/** @type {(text: string) => View} */
const detail = (text) =>
  html`<li>
    <small><${Message} text=${sentenceOf(text)} /></small>
  </li>`;

/** @type {(finding: Finding) => View} */
const row = ({ tone, title, details, advice, progress, action }) => html`
  <li class="finding ${tone}">
    <${Icon} name=${tone === 'info' ? 'info' : tone === 'bad' ? STATES.critical.icon : STATES.degraded.icon} />
    <div>
      <h3><${Message} text=${capitalize(title)} /></h3>
      ${
        details &&
        html`<ul>
          ${details.map(detail)}
        </ul>`
      }
      ${advice && html`<small><${Message} text=${sentenceOf(advice)} /></small>`}
      ${progress && html`<${Meter} label="Repair" tone="info" value=${progress.done} max=${progress.total} />`}
    </div>
    ${actionButton(action)}
  </li>
`;

/** @type {(props: { health: Api.Health | null, findings: Finding[] }) => View} */
export const Health = ({ health, findings }) => {
  const [isUnfolded, setUnfolded] = useState(false);
  const { tone, icon, summary } = STATES[health ?? 'unknown'];
  const shown = findings.slice(0, isUnfolded ? FINDINGS_MAX : FINDINGS_FOLDED);
  const omitted = findings.length - shown.length;
  const toggle = html`<li class="finding">
    <${Button} kind="quiet" small aria-expanded=${isUnfolded} onClick=${() => setUnfolded(!isUnfolded)}>
      ${isUnfolded ? 'Show fewer' : `Show ${formatCount(Math.min(omitted, FINDINGS_MAX - FINDINGS_FOLDED))} more`}
    <//>
    ${isUnfolded && omitted > 0 && html`<small>${formatCount(omitted)} more are not shown.</small>`}
  </li>`;
  return html`
    <section class="card health" aria-label="Health">
      <div class="health-state ${tone}" role="status">
        <span><${Icon} name=${icon} /></span>
        <div>
          <h2>${capitalize(health ?? 'unknown')}</h2>
          <p class="muted">${summary}</p>
        </div>
      </div>
      <ul>
        ${shown.map(row)}${findings.length > FINDINGS_FOLDED && toggle}
      </ul>
    </section>
  `;
};
