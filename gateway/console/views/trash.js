// Deleted and overwritten files, and the dialogs that restore or remove them.

import { changedBy } from '../components/actor.js';
import { Button, Icon, Name, Notice } from '../components/basics.js';
import { Dialog, openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { toast } from '../components/toasts.js';
import { call } from '../lib/api.js';
import { formatBytes, formatCount, formatDuration, formatTime, plural, visible } from '../lib/format.js';
import { nameOf } from '../lib/paths.js';
import { html } from '../lib/preact.js';
import { usePages, useQuery } from '../lib/query.js';
import { managesTenant, me } from '../lib/session.js';
import { useTenant } from './account/tenant-picker.js';
import { TrashPeriodDialog, useTrashPeriod } from './account/trash-period.js';
import { showHistory } from './files/history.js';
import { RestoreFields, restore } from './files/restore.js';

const PAGE_SIZE = 100;
const GRANTS_SHOWN_MAX = 10;

const canWrite = () => me().access !== 'read';
const canManage = () => canWrite() && managesTenant();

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
    <p>Permissions end with a delete. To restore them too, use <code>hay trash restore --grants</code> instead.</p>
    <ul>
      ${grants.map(({ to, permission, path }) => html`<li>${visible(`${to}: ${permission} of /${path}`)}</li>`)}
    </ul>
  `;
};

/** @type {(props: { item: Api.TrashItem }) => View} */
const RestoreDialog = ({ item }) => {
  const original = `/${item.path}`;
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const { files, skipped } = await restore(`/${item.address}`, fields);
    const rest = skipped > 0 ? ` Left ${plural(skipped, 'entry', 'entries')} in the trash.` : '';
    toast(`Restored ${plural(files, 'file')}.${rest}`);
  };
  return html`
    <${Dialog} title=${html`Restore <${Name} text=${nameOf(original)} />`} submit="Restore" onSubmit=${submit}>
      <${RestoreFields} original=${original} />
      <${FormerGrants} item=${item} />
    <//>
  `;
};

/**
 * Removes one item, or else the whole trash of the tree at `root`.
 * @type {(props: { root: string, name: string, item?: Api.TrashItem }) => View}
 */
const RemoveDialog = ({ root, name, item }) => {
  const remove = async () => {
    const query = { path: root };
    const { files, bytes } = await (item
      ? call('DELETE trash/{item}', { params: { item: item.id }, query })
      : call('DELETE trash', { query }));
    toast(`Deleted ${plural(files, 'file')} (${formatBytes(bytes)}).`);
  };
  const title = html`${item ? 'Delete' : 'Empty the trash of'} <${Name} text=${name} />`;
  return html`
    <${Dialog} title=${title} submit="Delete permanently" danger onSubmit=${remove}>
      <p>${item ? 'This item is' : 'All items are'} removed from the trash. This cannot be undone.</p>
    <//>
  `;
};

/** @type {(root: string, item: Api.TrashItem) => View} */
function actionsCell(root, item) {
  const name = nameOf(item.path);
  const remove = () => openDialog(html`<${RemoveDialog} root=${root} name=${name} item=${item} />`);
  const items = [
    canWrite() && { text: 'Restore', icon: 'undo-2', run: () => openDialog(html`<${RestoreDialog} item=${item} />`) },
    { text: 'History', icon: 'clock', run: () => showHistory(`/${item.path}`) },
    canManage() && { text: 'Delete permanently', icon: 'trash', run: remove, danger: true },
  ];
  return html`<${Menu} label="Actions for ${visible(name)}" items=${items} />`;
}

/** @type {(item: Api.TrashItem) => View} */
function expiryCell({ expires }) {
  const leftMs = Date.parse(expires) - Date.now();
  return html`<span title=${formatTime(expires)}>${leftMs > 0 ? `In ${formatDuration(leftMs)}` : 'Now'}</span>`;
}

/** @type {import('../components/table.js').Column<Api.TrashItem>[]} */
const COLUMNS = [
  {
    title: 'Original path',
    cell: ({ path }) =>
      html`<span class="line"
        ><${Icon} name=${path.endsWith('/') ? 'folder' : 'file'} /><${Name} text=${`/${path}`} wrap
      /></span>`,
  },
  { title: 'Reason', width: '7.5rem', cell: ({ overwritten }) => (overwritten ? 'Overwritten' : 'Deleted') },
  { title: 'By', width: '14%', cell: ({ actor }) => changedBy(actor) },
  { title: 'Time', width: '12rem', cell: ({ trashed }) => formatTime(trashed) },
  { title: 'Expires', width: '7rem', optional: true, cell: expiryCell },
  { title: 'Files', kind: 'number', width: '5rem', optional: true, cell: ({ files }) => formatCount(files) },
  { title: 'Size', kind: 'number', width: '6rem', cell: ({ bytes }) => formatBytes(bytes) },
];

/** @type {() => View} */
export const Trash = () => {
  const [name, picker] = useTenant();
  const root = name === me().tenant_name ? '/' : `/tenant:${name}/`;
  const period = useTrashPeriod(root).data;
  const pages = usePages(
    (/** @type {string | undefined} */ after, signal) =>
      call('GET trash', { query: { path: root, after, limit: PAGE_SIZE }, signal }),
    [root],
  );
  const setPeriod = () => openDialog(html`<${TrashPeriodDialog} tenant=${{ name }} />`);
  const empty = () => openDialog(html`<${RemoveDialog} root=${root} name=${name} />`);
  const buttons = html`
    <${Button} icon="clock" onClick=${setPeriod}>Set period<//>
    <${Button} icon="trash" disabled=${!pages.data?.length} onClick=${empty}>Empty trash<//>
  `;
  const description = period
    ? `Deleted and overwritten files are kept for ${formatDuration(period * 1000)}, and count against the quota.`
    : 'Deleted and overwritten files that can be restored.';
  const list = pagedTable(pages, {
    label: 'Trash',
    key: ({ id }) => id,
    empty: html`<${Empty} icon="trash" title="The trash is empty" />`,
    columns: [
      ...COLUMNS,
      { title: 'Actions', width: '3.75rem', kind: 'actions', cell: (item) => actionsCell(root, item) },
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
      <div class="corner-actions trash"><${Card} flush>${list}<//></div>
    <//>
  `;
};
