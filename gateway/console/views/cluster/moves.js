// The table of volumes that are moving between tiers or servers.

import { Badge, Button, Meter } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { table } from '../../components/table.js';
import { perform, toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { capitalize, formatBytes } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { Remark, ServerName, TierChange, canChange, isLocal } from './common.js';

/** @type {Record<Api.MoveReason, string>} */
const REASONS = {
  operator: 'Requested',
  misplaced: 'Misplaced',
  pressure: 'Tier is full',
  idle: 'Rarely read',
  garbage: 'Holds garbage',
  popular: 'Often read',
  drain: 'Drain',
  placement: 'Better placement',
  balance: 'Balancing',
};

/** @type {Partial<Record<Api.JobState, import('../../components/basics.js').Tone>>} */
const TONES = { copying: 'info', sealing: 'info', paused: 'warn' };

/** @type {(props: { job: Api.Job, params: { job: number } }) => View} */
const CancelDialog = ({ job, params }) => {
  const cancel = async () => {
    await call('POST jobs/{job}/cancel', { params });
    toast('The move is cancelled.');
  };
  return html`
    <${Dialog} title="Cancel the move of volume ${job.volume}?" danger submit="Stop moving" onSubmit=${cancel}>
      <p>The volume stays where it is, and the partial copy is deleted.</p>
      ${
        job.exact_reason !== 'operator' &&
        html`<p class="muted">The masters started this move, and may start it again later.</p>`
      }
    <//>
  `;
};

/** @type {(job: Api.Job) => View} */
function actions(job) {
  if (job.id === null || !canChange() || job.state === 'releasing' || job.state === 'cancelled') return null;
  const [params, subject] = [{ job: job.id }, `the move of volume ${job.volume}`];
  const isPaused = job.state === 'paused';
  const toggle = () =>
    isPaused
      ? perform(() => call('POST jobs/{job}/resume', { params }))
      : perform(
          () => call('POST jobs/{job}/pause', { params }),
          'The move is paused. It starts over when you resume it.',
        );
  const cancel = () => openDialog(html`<${CancelDialog} job=${job} params=${params} />`);
  const [icon, verb] = isPaused ? ['play', 'Resume'] : ['pause', 'Pause'];
  return html`
    <${Button} kind="quiet" small icon=${icon} label="${verb} ${subject}" onClick=${toggle} />
    <${Button} kind="quiet" small icon="x" label="Cancel ${subject}" onClick=${cancel} />
  `;
}

/** @type {(job: Api.Job) => View} */
function subject({ volume, exact_reason: cause }) {
  return html`Volume ${volume}${cause && html`<p><small>${REASONS[cause]}</small></p>`}`;
}

/** @type {(job: Api.Job) => View} */
function destination(job) {
  const { server, state } = job;
  const changesTier = job.from !== job.to || job.from_coded !== job.to_coded;
  return html`
    ${changesTier && html`<${TierChange} job=${job} />`}
    ${
      server &&
      (!changesTier || !isLocal(server)) &&
      html`<div class="line">
        <span class="muted">${state === 'releasing' ? 'From' : 'To'}</span><${ServerName} address=${server} />
      </div>`
    }
  `;
}

/** @type {(job: Api.Job) => View} */
function progress({ volume, state, done_bytes: done, total_bytes: total, problem }) {
  if (state === 'releasing') return html`<small>Deleting the old copy</small><${Remark} text=${problem} />`;
  if (state === 'planned') return html`<small>${formatBytes(total)} to copy</small><${Remark} text=${problem} />`;
  return html`
    <div class="stack tight">
      <small>${formatBytes(done)} of ${formatBytes(total)}</small>
      <${Meter} label="Move of volume ${volume}" value=${done} max=${total} tone=${TONES[state] ?? 'neutral'} />
      <${Remark} text=${problem} />
    </div>
  `;
}

/**
 * @param {Api.Job[]} jobs
 * @param {View} empty
 * @returns {View}
 */
export const movesTable = (jobs, empty) =>
  table(jobs, {
    label: 'Moves',
    key: (job) => `${job.id} ${job.volume} ${job.server}`,
    empty,
    columns: [
      { title: 'Volume', width: '9rem', cell: subject },
      { title: 'Move', cell: destination },
      {
        title: 'State',
        width: '7rem',
        cell: ({ state }) => html`<${Badge} tone=${TONES[state]}>${capitalize(state)}<//>`,
      },
      { title: 'Progress', cell: progress },
      { title: 'Actions', kind: 'actions', width: '6rem', cell: actions },
    ],
  });
