// The progress of repairs.

import { Badge, Meter, Name, Notice } from '../../components/basics.js';
import { Card } from '../../components/layout.js';
import { messageOf } from '../../lib/api.js';
import { formatBytes, formatCount, formatDuration, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';

/** @type {(status: Api.Status) => boolean} */
export function needsRepair({ maintenance, volumes }) {
  const repair = maintenance?.repair;
  return Boolean(volumes?.lacking_copies || repair?.running || repair?.waiting || repair?.problem);
}

/** @type {(maintenance: Api.MaintenanceStatus) => string | false} */
function schedule({ repair, window }) {
  if (!repair.automatic) return 'Automatic repair is off.';
  if (window.remaining_ms !== null) {
    return `Absent servers are not replaced until the maintenance window ends in ${formatDuration(window.remaining_ms)}.`;
  }
  const delay = repair.starts_in_ms;
  return delay !== null && `The next repair starts in ${formatDuration(delay)}, unless the server returns.`;
}

/** @type {(props: { status: Api.Status, actions?: View }) => View} */
export const RepairStatus = ({ status, actions }) => {
  const { maintenance, volumes } = status;
  if (!maintenance) {
    return html`<${Card} title="Repair"><p class="muted">The masters do not report the progress of repairs.</p><//>`;
  }
  const { running, waiting, done_bytes: done, remaining_bytes: remaining, problem } = maintenance.repair;
  const isNeeded = needsRepair(status);
  const [tone, state] = running > 0 ? ['info', 'Repairing'] : isNeeded ? ['warn', 'Waiting'] : ['good', 'Idle'];
  const underReplicated = volumes?.lacking_copies;
  const summary = underReplicated
    ? `${plural(underReplicated, 'volume is', 'volumes are')} under-replicated.`
    : underReplicated === 0 && !isNeeded && 'No volume needs repair.';
  return html`
    <${Card} title=${html`<span class="line">Repair<${Badge} tone=${tone}>${state}<//></span>`} actions=${actions}>
      <p>${summary} <span class="muted">${schedule(maintenance)}</span></p>
      ${
        running + waiting > 0 &&
        html`<div class="stack tight">
          <${Meter} label="Repair" value=${done} max=${done + remaining} tone="info" />
          <div class="row spread">
            <small>${formatCount(running)} running, ${formatCount(waiting)} waiting</small>
            <small>${formatBytes(done)} copied, ${formatBytes(remaining)} to go</small>
          </div>
        </div>`
      }
      ${problem && html`<${Notice} tone="warn"><${Name} text=${messageOf(problem)} wrap /><//>`}
    <//>
  `;
};
