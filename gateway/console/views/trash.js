// Deleted and overwritten files.

import { changedBy } from '../components/actor.js';
import { Button, Icon, Name, Notice } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { formatBytes, formatCount, formatDuration, formatTime, visible } from '../lib/format.js';
import { pathOf } from '../lib/paths.js';
import { html } from '../lib/preact.js';
import { usePages, useSettled } from '../lib/query.js';
import { useParameters } from '../lib/router.js';
import { managesTenant, me } from '../lib/session.js';
import { useTenant } from './account/tenant-picker.js';
import { TrashPeriodDialog, useTrashPeriod } from './account/trash-period.js';
import { preview, readItems } from './files/columns.js';
import { iconOf, isFolder } from './files/entries.js';
import { showHistory } from './files/history.js';
import { SearchBox } from './files/search.js';
import { SelectionFrame, batchOf, useSelection } from './files/selection.js';
import {
  FolderDialog,
  RemoveDialog,
  RemoveSelectionDialog,
  RestoreItemDialog,
  RestoreSelectionDialog,
} from './trash/dialogs.js';
import { loadPage, savedEntry } from './trash/items.js';

/** @typedef {import('./trash/items.js').Row} Row */

const NO_SEARCH = { search: '' };

const canManage = () => me().access !== 'read' && managesTenant();

/** @type {(row: Row) => string} */
const reasonOf = ({ item }) => (item.overwritten ? 'Overwritten' : 'Deleted');

/** @type {(row: Row, siblings: Api.Entry[]) => View} */
function pathCell(row, siblings) {
  const open = () =>
    isFolder(row) ? openDialog(html`<${FolderDialog} item=${row.item} />`) : preview(savedEntry(row), siblings);
  return html`
    <div class=${isFolder(row) ? 'entry folder' : 'entry'}>
      <${Icon} name=${iconOf(row)} />
      <div>
        <button type="button" onClick=${open}><${Name} text=${pathOf(row)} wrap /></button>
        <small class="entry-details">${reasonOf(row)} ${formatTime(row.item.trashed)} · ${formatBytes(row.size)}</small>
        <small class="entry-details">${changedBy(row.item.actor)}</small>
      </div>
    </div>
  `;
}

/** @type {(root: string, row: Row, siblings: Api.Entry[]) => View} */
function actionsCell(root, row, siblings) {
  const { item, name } = row;
  const restore = () => openDialog(html`<${RestoreItemDialog} item=${item} />`);
  const remove = () => openDialog(html`<${RemoveDialog} root=${root} name=${name} item=${item} />`);
  const items = [
    item.may_restore && { text: 'Restore', icon: 'undo-2', run: restore },
    ...readItems(savedEntry(row), siblings),
    { text: 'History', icon: 'clock', run: () => showHistory(pathOf(row)) },
    canManage() && { text: 'Delete permanently', icon: 'trash', run: remove, danger: true },
  ];
  return html`<${Menu} label="Actions for ${visible(name)}" items=${items} />`;
}

/** @type {(row: Row) => View} */
function expiryCell({ item: { expires } }) {
  const leftMs = Date.parse(expires) - Date.now();
  return html`<span title=${formatTime(expires)}>${leftMs > 0 ? `In ${formatDuration(leftMs)}` : 'Now'}</span>`;
}

/** @type {import('../components/table.js').Column<Row>[]} */
const DETAIL_COLUMNS = [
  { title: 'Reason', width: '7.5rem', cell: reasonOf },
  { title: 'By', width: '14%', cell: ({ item }) => changedBy(item.actor) },
  { title: 'Time', width: '12rem', cell: ({ item }) => formatTime(item.trashed) },
  { title: 'Expires', width: '7rem', optional: true, cell: expiryCell },
  { title: 'Files', kind: 'number', width: '5rem', optional: true, cell: ({ item }) => formatCount(item.files) },
  { title: 'Size', kind: 'number', width: '6rem', cell: ({ size }) => formatBytes(size) },
];

/** @type {(props: { root: string, selection: import('./files/selection.js').Selection }) => View} */
const SelectionBar = ({ root, selection }) => {
  const rows = /** @type {Row[]} */ (selection.entries);
  /** @type {(dialog: unknown) => () => void} */
  const show = (dialog) => () => openDialog(html`<${dialog} root=${root} ...${batchOf(selection)} />`);
  return html`
    <${SelectionFrame} selection=${selection}>
      ${
        rows.some(({ item }) => item.may_restore) &&
        html`<${Button} small icon="undo-2" onClick=${show(RestoreSelectionDialog)}>Restore<//>`
      }
      ${canManage() && html`<${Button} small icon="trash" onClick=${show(RemoveSelectionDialog)}>Delete permanently<//>`}
    <//>
  `;
};

/** @type {() => View} */
export const Trash = () => {
  const [name, picker] = useTenant();
  const root = name === me().tenant_name ? '/' : `/tenant:${name}/`;
  const period = useTrashPeriod(root).data;
  const [{ search }, setParameters] = useParameters(NO_SEARCH);
  const text = useSettled(search.trim());
  const pages = usePages(
    (/** @type {import('./trash/items.js').Cursor | undefined} */ cursor, signal) =>
      loadPage(root, text, cursor, signal),
    [root, text],
  );
  const rows = pages.data ?? [];
  const selection = useSelection({
    search: `${root} ${text}`,
    page: rows,
    loaded: pages.data,
    part: pages.number,
    // New items push the last ones to the next page.
    covers: ({ id }) => !pages.next || Number(id) >= Number(rows.at(-1)?.id),
  });
  /** @type {(value: string) => void} */
  const setSearch = (value) => setParameters({ search: value });
  const setPeriod = () => openDialog(html`<${TrashPeriodDialog} tenant=${{ name }} />`);
  const empty = () => openDialog(html`<${RemoveDialog} root=${root} name=${name} />`);
  // During a search, the user could expect that only the matches are removed.
  const buttons = html`
    <${Button} icon="clock" onClick=${setPeriod}>Set period<//>
    <${Button} icon="trash" disabled=${rows.length === 0 || text !== ''} onClick=${empty}>Empty trash<//>
  `;
  const description = period
    ? `Deleted and overwritten files are kept for ${formatDuration(period * 1000)}, and count against the quota.`
    : 'Deleted and overwritten files that can be restored.';
  const siblings = rows.map(savedEntry);
  const list = pagedTable(pages, {
    label: 'Trash',
    key: ({ item }) => item.id,
    compact: true,
    empty: text
      ? html`<${Empty} icon="search" title="No matching paths">The search does not look inside deleted folders.<//>`
      : html`<${Empty} icon="trash" title="The trash is empty" />`,
    columns: [
      selection.column,
      { title: 'Original path', cell: (row) => pathCell(row, siblings) },
      ...DETAIL_COLUMNS,
      { title: 'Actions', width: '3.75rem', kind: 'actions', cell: (row) => actionsCell(root, row, siblings) },
    ],
  });
  return html`
    <${Page} title="Trash" description=${description} actions=${[picker, canManage() && buttons]}>
      ${
        period === 0 &&
        html`<${Notice} tone="warn"
          >The trash is off. Files that are deleted now are not kept, except those that another tenant deletes in a
          mount, such as through a link. You can restore these for up to a day, and they do not count against the
          quota.<//
        >`
      }
      <div class="files trash">
        <${Card} flush>
          <div class="toolbar"><${SearchBox} value=${search} onChange=${setSearch} /></div>
          ${list}
        <//>
        ${selection.entries.length > 0 && html`<${SelectionBar} root=${root} selection=${selection} />`}
      </div>
    <//>
  `;
};
