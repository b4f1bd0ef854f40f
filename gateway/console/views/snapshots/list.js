// The snapshots that have a folder, and those below it.

import { Badge, Button, Name } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card, Page } from '../../components/layout.js';
import { Empty } from '../../components/states.js';
import { pagedTable } from '../../components/table.js';
import { call } from '../../lib/api.js';
import { formatBytes, formatCount, formatTime } from '../../lib/format.js';
import { splitAddress } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { usePages, useQuery } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { canChangeAs } from '../files/access.js';
import { CreateDialog } from './create-dialog.js';

const PAGE_SIZE = 100;
/** How often the list is reloaded, because the server completes snapshots in the background. */
const RELOAD_MS = 5000;

/** @type {(snapshot: Api.DirectorySnapshot) => View} */
const nameCell = ({ name, address, complete }) =>
  complete
    ? html`<a href=${linkTo('snapshots', address)}><${Name} text=${name} wrap /></a>`
    : html`<span class="line"><${Name} text=${name} /><${Badge} tone="info">In progress<//></span>`;

/** @type {import('../../components/table.js').Column<Api.DirectorySnapshot>[]} */
const COLUMNS = [
  { title: 'Name', cell: nameCell },
  { title: 'Folder', cell: (row) => html`<${Name} text=${splitAddress(`/${row.root_address}`).original} wrap />` },
  { title: 'Created', width: '12rem', cell: ({ created }) => formatTime(created) },
  { title: 'Files', kind: 'number', width: '7rem', optional: true, cell: ({ totals }) => formatCount(totals?.files) },
  { title: 'Size', kind: 'number', width: '7rem', cell: ({ totals }) => formatBytes(totals?.bytes) },
];

/** @type {(props: { path: string }) => View} */
export const SnapshotList = ({ path }) => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const query = { path, after, limit: PAGE_SIZE };
      const { snapshots, next } = await call('GET directory-snapshots', { query, signal });
      return { items: snapshots, next };
    },
    [path],
    RELOAD_MS,
  );
  const canCreate = useQuery((signal) => canChangeAs('owner', path, signal), [path]).data;
  const create = () => openDialog(html`<${CreateDialog} folder=${path} />`);
  const actions = canCreate && html`<${Button} kind="primary" icon="plus" onClick=${create}>New snapshot<//>`;
  const scope =
    path === '/' ? 'your folders' : html`<a href=${linkTo('files', path)}><${Name} text=${path} wrap /></a>`;
  const description = html`Saved, read-only states of ${scope}. Open one to browse or restore its files.`;
  const empty = html`<${Empty} icon="archive" title="No snapshots">
    ${!canCreate && 'Open a folder in Files and choose Snapshots, to see those that have it, or to create one if you own it.'}
  <//>`;
  return html`
    <${Page} title="Snapshots" description=${description} actions=${actions}>
      <${Card} flush>${pagedTable(pages, { label: 'Snapshots', columns: COLUMNS, key: ({ name }) => name, empty })}<//>
    <//>
  `;
};
