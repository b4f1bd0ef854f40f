// The work that the cluster does in the background.

import { Button } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { call } from '../lib/api.js';
import { html } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { backgroundTable, useBackgroundJobs } from './cluster/background.js';
import { POLL_MS, canChange } from './cluster/common.js';
import { CompactDialog, Compactions } from './cluster/compact.js';
import { Drains } from './cluster/drain.js';
import { movesTable } from './cluster/moves.js';
import { RepairStatus, needsRepair } from './cluster/repair-status.js';
import { RepairDialog } from './cluster/repair.js';

/** @type {() => View} */
export const Jobs = () => {
  // The requests are separate because moves need a master, and the other servers' jobs help to explain its absence.
  const status = useQuery((signal) => call('GET cluster/status', { signal }), [], POLL_MS);
  const moves = useQuery((signal) => call('GET jobs', { signal }), [], POLL_MS);
  const background = useBackgroundJobs();
  const actions = html`
    <${Button} icon="archive" onClick=${() => openDialog(html`<${CompactDialog} />`)}>Compact<//>
    <${Button}
      kind=${status.data && needsRepair(status.data) ? 'primary' : undefined}
      icon="wrench"
      onClick=${() => openDialog(html`<${RepairDialog} />`)}
      >Repair<//
    >
  `;
  const noMoves = html`<${Empty} icon="arrow-right" title="No moves in progress">
    Tiering, drains and balancing move volumes.
  <//>`;
  return html`
    <${Page} title="Jobs" description="What the cluster is working on." actions=${canChange() && actions}>
      ${
        status.data
          ? html`<${RepairStatus} status=${status.data} />`
          : html`<${Card} title="Repair" flush>${loaded(status, () => null)}<//>`
      }
      <${Compactions} servers=${background.data?.servers ?? []} />
      <${Drains} drains=${status.data?.maintenance?.drains ?? []} nodes=${status.data?.nodes ?? []} />
      <${Card} title="Moves" description=${moves.data?.more && 'More moves are in progress than are listed.'} flush>
        ${loaded(moves, ({ jobs }) => movesTable(jobs, noMoves))}
      <//>
      <${Card} title="Background jobs" flush>${loaded(background, backgroundTable)}<//>
    <//>
  `;
};
