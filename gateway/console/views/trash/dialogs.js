// The dialogs that show, restore or remove trash items.

import { Button, Irreversible, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { Empty, loaded } from '../../components/states.js';
import { Pager } from '../../components/table.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { formatBytes, plural, visible } from '../../lib/format.js';
import { nameOf, parentOf, pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { usePages, useQuery } from '../../lib/query.js';
import { BatchDialog } from '../files/batch-dialog.js';
import { iconOf } from '../files/entries.js';
import { confirmVersionLoss } from '../files/recovery.js';
import { RestoreForm, restore } from '../files/restore.js';
import { Preview } from '../preview.js';
import { AccessRow } from '../share/parts.js';

const GRANTS_SHOWN_MAX = 10;
const PAGE_ENTRIES = 100;

/** @typedef {import('./items.js').Row} Row */
/** @typedef {import('../files/batch-dialog.js').Batch & { entries: Row[], root: string }} Batch */

/** @type {(entry: Api.Entry) => Api.TrashItem} */
const itemOf = (entry) => /** @type {Row} */ (entry).item;

/**
 * Lists the files of a deleted folder.
 * @type {(props: { item: Api.TrashItem }) => View}
 */
export const FolderDialog = ({ item }) => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const query = { after, limit: PAGE_ENTRIES, recursive: true };
      const { entries, next } = await call('GET list/{path}', { params: { path: item.address }, query, signal });
      return { items: entries.filter(({ type }) => type === 'file'), next };
    },
    [item.address],
  );
  /** @type {(entry: Api.Entry) => View} */
  const row = (entry) => {
    const relative = entry.path.slice(item.address.length);
    const details = [parentOf(relative), formatBytes(entry.size)].filter(Boolean);
    const open = () => openDialog(html`<${Preview} entry=${entry} siblings=${pages.data} />`);
    return html`<${AccessRow} key=${relative} icon=${iconOf(entry)} name=${entry.name} details=${details}>
      <${Button} small label="Preview ${visible(relative)}" onClick=${open}>Preview<//>
    <//>`;
  };
  /** @type {(entries: Api.Entry[]) => View} */
  const list = (entries) =>
    entries.length > 0
      ? html`<ul class="access-list">
          ${entries.map(row)}
        </ul>`
      : html`<${Empty} icon="folder-open" title=${pages.previous || pages.next ? 'None on this page' : 'No files'} />`;
  return html`
    <${Dialog} title=${html`Files in <${Name} text=${nameOf(item.path)} />`}>
      <div>${loaded(pages, list)}</div>
      <${Pager} pages=${pages} />
    <//>
  `;
};

const GRANTS_NOTE = html`<p>
  Permissions end with a delete. To restore them too, use <code>hay trash restore --grants</code> instead.
</p>`;

/**
 * Names the first grants that ended with the delete. Only an owner may list them.
 * @type {(props: { item: Api.TrashItem }) => View}
 */
const FormerGrants = ({ item }) => {
  const { data } = useQuery(
    (signal) => call('GET permissions/former', { query: { path: item.address }, signal }),
    [item.address],
  );
  if (data?.permissions.length === 0 && !data.next) return null;
  const grants = data?.permissions.slice(0, GRANTS_SHOWN_MAX) ?? [];
  return html`
    ${GRANTS_NOTE}
    <ul>
      ${grants.map(({ to, permission, path }) => html`<li>${visible(`${to}: ${permission} of /${path}`)}</li>`)}
    </ul>
  `;
};

/** @type {(props: { item: Api.TrashItem }) => View} */
export const RestoreItemDialog = ({ item }) => html`
  <${RestoreForm}
    title=${html`Restore <${Name} text=${nameOf(item.path)} />`}
    address=${`/${item.address}`}
    proposed=${`/${item.path}`}
  >
    <${FormerGrants} item=${item} />
  <//>
`;

/** @type {import('../files/batch-dialog.js').Action} */
const RESTORE = {
  verb: 'Restore',
  done: 'Restored',
  // Newer items go first, so that a path gets its latest content, and a folder returns before what left it earlier.
  requestsMax: 1,
  apply: async (entry) => {
    const { address, may_restore: mayRestore } = itemOf(entry);
    if (!mayRestore) throw new Error('Only an editor of its folder can restore this item.');
    const { skipped } = await restore({ from: `/${address}` }, 'Restore this item on its own.');
    if (skipped > 0) throw new Error(`${plural(skipped, 'entry', 'entries')} could not be restored.`);
  },
};

/** @type {(props: Batch) => View} */
export const RestoreSelectionDialog = (batch) => {
  const newestFirst = batch.entries.toSorted((a, b) => itemOf(b).id - itemOf(a).id);
  const prepare = async () => {
    await confirmVersionLoss(newestFirst.filter((entry) => itemOf(entry).may_restore).map(pathOf));
    return {};
  };
  return html`
    <${BatchDialog} ...${batch} entries=${newestFirst} action=${{ ...RESTORE, prepare }}>
      <${Notice}>Each item returns to its original path. If that path exists, the item stays in the trash.<//>
      ${GRANTS_NOTE}
    <//>
  `;
};

/** @type {(root: string, item: Api.TrashItem) => Promise<Api.UndoResult>} */
const removeItem = (root, item) => call('DELETE trash/{item}', { params: { item: item.id }, query: { path: root } });

/**
 * Removes one item, or else the whole trash of the tree at `root`.
 * @type {(props: { root: string, name: string, item?: Api.TrashItem }) => View}
 */
export const RemoveDialog = ({ root, name, item }) => {
  const remove = async () => {
    const { files, bytes } = await (item ? removeItem(root, item) : call('DELETE trash', { query: { path: root } }));
    toast(`Deleted ${plural(files, 'file')} (${formatBytes(bytes)}).`);
  };
  const title = html`${item ? 'Delete' : 'Empty the trash of'} <${Name} text=${name} />`;
  return html`
    <${Dialog} title=${title} submit="Delete permanently" danger onSubmit=${remove}>
      <${Irreversible}>${item ? 'This item is' : 'All items are'} removed from the trash.<//>
    <//>
  `;
};

/** @type {(props: Batch) => View} */
export const RemoveSelectionDialog = ({ root, ...batch }) => {
  /** @type {import('../files/batch-dialog.js').Action} */
  const action = {
    verb: 'Delete',
    done: 'Deleted',
    danger: true,
    apply: async (entry) => void (await removeItem(root, itemOf(entry))),
  };
  return html`
    <${BatchDialog} ...${batch} action=${action}><${Irreversible}>These items are removed from the trash.<//><//>
  `;
};
