// A folder in a snapshot, which can only be read and restored.

import { Badge, Button, Icon, Name } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card, Page } from '../../components/layout.js';
import { Menu } from '../../components/menu.js';
import { Empty, loaded } from '../../components/states.js';
import { pagedTable } from '../../components/table.js';
import { perform } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { download } from '../../lib/download.js';
import { formatTime, visible } from '../../lib/format.js';
import { parentOf, pathOf, splitAddress } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { usePages, useQuery } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { canChangeAs } from '../files/access.js';
import { Breadcrumbs } from '../files/breadcrumbs.js';
import { DETAIL_COLUMNS, detailsLine, preview, readItems } from '../files/columns.js';
import { iconOf, isFolder } from '../files/entries.js';
import { RestoreDialog } from './restore-dialog.js';

const PAGE_SIZE = 100;

/**
 * Returns the snapshot that has the folder at an address, or null.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<Api.DirectorySnapshot | null>}
 */
async function findSnapshot(path, signal) {
  const { snapshots } = await call('GET directory-snapshots', { query: { path }, signal });
  return snapshots[0] ?? null;
}

/**
 * Where the file or folder at an address belongs now. `found` describes that folder, or the file's.
 * @type {(address: string, found: Api.DirectorySnapshot | null) => string}
 */
const presentPathOf = (address, found) =>
  typeof found?.present_path === 'string'
    ? `/${found.present_path}${address.slice(address.lastIndexOf('/') + 1)}`
    : splitAddress(address).original;

/** @type {(snapshot: Api.DirectorySnapshot, address: string) => Promise<void>} */
async function openRestore(snapshot, address) {
  // A subfolder may have been renamed by itself.
  const found = await findSnapshot(address.endsWith('/') ? address : parentOf(address));
  const target = presentPathOf(address, found);
  openDialog(html`<${RestoreDialog} snapshot=${snapshot} address=${address} target=${target} />`);
}

/** @type {(entry: Api.Entry, siblings?: Api.Entry[]) => View} */
function nameCell(entry, siblings) {
  const name = html`<${Name} text=${entry.name} />`;
  const opener = isFolder(entry)
    ? html`<a href=${linkTo('snapshots', pathOf(entry))}>${name}</a>`
    : html`<button type="button" onClick=${() => preview(entry, siblings)}>${name}</button>`;
  return html`
    <div class=${isFolder(entry) ? 'entry folder' : 'entry'}>
      <${Icon} name=${iconOf(entry)} />
      <div>
        <div class="line">${opener}</div>
        ${detailsLine(entry)}
      </div>
    </div>
  `;
}

/** @type {(props: { snapshot: Api.DirectorySnapshot, path: string }) => View} */
const SavedFolder = ({ snapshot, path }) => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const query = { after, limit: PAGE_SIZE };
      const { entries, next } = await call('GET list/{path}', { params: { path }, query, signal });
      return { items: entries, next };
    },
    [path],
  );
  const present = presentPathOf(path, snapshot);
  const { data: canRestore = false } = useQuery((signal) => canChangeAs('editor', present, signal), [present]);
  /** @type {(address: string) => void} */
  const restore = (address) => void perform(() => openRestore(snapshot, address));
  /** @type {(entry: Api.Entry) => View} */
  const menuCell = (entry) => {
    const items = [
      ...readItems(entry, pages.data),
      canRestore && { text: 'Restore', icon: 'undo-2', run: () => restore(pathOf(entry)) },
    ];
    return html`<${Menu} label="Actions for ${visible(entry.name)}" items=${items} />`;
  };
  const list = pagedTable(pages, {
    label: 'Files',
    key: pathOf,
    compact: true,
    empty: html`<${Empty} icon="folder-open" title="This folder was empty" />`,
    columns: [
      { title: 'Name', cell: (entry) => nameCell(entry, pages.data) },
      ...DETAIL_COLUMNS,
      { title: 'Actions', kind: 'actions', width: '3.75rem', cell: menuCell },
    ],
  });
  const root = `/${snapshot.root_address}`;
  const origin = html`<${Name} text=${splitAddress(root).original} wrap />`;
  const renamed = present !== splitAddress(path).original && html`This folder is now <${Name} text=${present} wrap />.`;
  const description = html`A snapshot of ${origin} from ${formatTime(snapshot.created)}. ${renamed}`;
  const actions = html`
    <${Badge}>Read-only<//>
    <${Button} icon="download" onClick=${() => download(path)}>Download folder<//>
    ${canRestore && html`<${Button} kind="primary" icon="undo-2" onClick=${() => restore(path)}>Restore folder<//>`}
  `;
  return html`
    <${Page} title=${html`<${Name} text=${snapshot.name} />`} description=${description} actions=${actions}>
      <div class="files">
        <${Card} flush>
          <div class="toolbar"><${Breadcrumbs} view="snapshots" root=${root} path=${path} /></div>
          ${list}
        <//>
      </div>
    <//>
  `;
};

/** @type {(props: { path: string }) => View} */
export const SnapshotContents = ({ path }) => {
  const query = useQuery((signal) => findSnapshot(path, signal), [path]);
  const back = html`<${Button} href=${linkTo('snapshots')}>Go to Snapshots<//>`;
  const missing = html`<${Empty} icon="search" title="No such snapshot" action=${back}>
    It was deleted, does not contain this folder, or is not shared with you.
  <//>`;
  return loaded(query, (snapshot) => (snapshot ? html`<${SavedFolder} snapshot=${snapshot} path=${path} />` : missing));
};
