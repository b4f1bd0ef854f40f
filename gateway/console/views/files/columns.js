// The columns of a folder's table, and the actions on one entry.

import { Badge, Icon, Name } from '../../components/basics.js';
import { openDialog, openPageDialog } from '../../components/dialog.js';
import { Menu } from '../../components/menu.js';
import { download } from '../../lib/download.js';
import { formatBytes, formatTime, visible } from '../../lib/format.js';
import { parentOf, pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { linkTo } from '../../lib/router.js';
import { managesTenant, me } from '../../lib/session.js';
import { AuditingDialog, canSetAuditing } from '../account/audited-folders.js';
import { bucketBytes, bucketSummary } from '../bucket/summary.js';
import { Preview } from '../preview.js';
import { ShareDialog } from '../share-dialog.js';
import { CopyDialog } from './copy-dialog.js';
import { DeleteDialog } from './delete-dialog.js';
import { contentPath, iconOf, isFolder } from './entries.js';
import { showHistory } from './history.js';
import { LeaveDialog } from './leave-dialog.js';
import { RenameDialog } from './rename-dialog.js';
import { bucketItems, traitBadges } from './traits.js';

/**
 * What the caller can do in a folder.
 * @typedef {object} Access
 * @property {boolean} canWrite
 * @property {boolean} canRemove The server rejects deletes and renames whose path passes through a link.
 * @property {string} [target] The folder's real path, if it is reached through a link.
 */

/** @typedef {Api.Entry & { bucket?: Api.Bucket }} Row */

/**
 * @typedef {object} List
 * @property {string} folder The open folder.
 * @property {Api.Entry[]} [shown] The loaded entries, in the order of the rows.
 * @property {boolean} isSearch The entries may then lie deeper than the folder.
 * @property {(entry: Api.Entry) => import('./access.js').EntryAccess} accessOf
 * @property {string} [copyFolder] Where a copy can go if it cannot be made next to its original.
 */

/** @type {(entry: Api.Entry, siblings?: Api.Entry[]) => void} */
export const preview = (entry, siblings) => openPageDialog(html`<${Preview} entry=${entry} siblings=${siblings} />`);

/**
 * The menu items that only read an entry.
 * @type {(entry: Api.Entry, siblings?: Api.Entry[]) => (object | false)[]}
 */
export const readItems = (entry, siblings) => [
  entry.type === 'file' && { text: 'Preview', icon: 'eye', run: () => preview(entry, siblings) },
  {
    text: isFolder(entry) ? 'Download as zip' : 'Download',
    icon: 'download',
    run: () => download(contentPath(entry)),
  },
];

/**
 * Replaces `DETAIL_COLUMNS` on a narrow screen.
 * @type {(entry: Api.Entry) => View}
 */
export const detailsLine = ({ type, size, modified }) =>
  type === 'file' && html`<small class="entry-details">${formatBytes(size)} · ${formatTime(modified)}</small>`;

/**
 * The attributes of a link that opens an entry.
 * @type {(entry: Api.Entry, siblings?: Api.Entry[]) => object}
 */
export const entryLink = (entry, siblings) => {
  /** @type {(event: MouseEvent) => void} */
  const open = (event) => {
    if (entry.type !== 'file' || event.ctrlKey || event.metaKey || event.shiftKey) return;
    // A dialog keeps the page, the search and the selection.
    event.preventDefault();
    preview(entry, siblings);
  };
  return { href: linkTo('files', contentPath(entry)), onClick: open };
};

/** @type {(entry: Row, list: List) => View} */
export const nameCell = (entry, { shown, isSearch, accessOf }) => {
  const [isFile, parent] = [entry.type === 'file', parentOf(pathOf(entry))];
  const summary = bucketSummary(pathOf(entry), entry.bucket);
  return html`
    <div class=${isFolder(entry) ? 'entry folder' : 'entry'}>
      <${Icon} name=${iconOf(entry)} />
      <div>
        <div class="line">
          <a ...${entryLink(entry, shown)}><${Name} text=${entry.name} /></a>
          ${traitBadges(accessOf(entry).traits)} ${entry.type === 'symlink' && html`<${Badge}>Link<//>`}
          ${entry.type === 'mount' && html`<${Badge} tone="info">Shared namespace<//>`}
          ${isFile && entry.etag === null && html`<${Badge} tone="warn">Unavailable<//>`}
        </div>
        ${
          isSearch &&
          html`<small
            ><a href=${linkTo('files', parent)}><${Name} text=${parent} /></a
          ></small>`
        }
        ${entry.target && html`<small><${Name} text=${`/${entry.target}`} /></small>`} ${detailsLine(entry)}
        ${summary && html`<small>${summary}</small>`}
      </div>
    </div>
  `;
};

/** @type {(entry: Api.Entry, list: List) => View} */
export const menuCell = (entry, { folder, shown, accessOf, copyFolder }) => {
  const { canWrite, canRemove, target, traits } = accessOf(entry);
  const [path, isLink, isMount] = [contentPath(entry), entry.type === 'symlink', entry.type === 'mount'];
  const hasWriteKey = me().access !== 'read';
  const realPath = target ? target + path.slice(folder.length) : path;
  const copyTo = canWrite && !isMount ? parentOf(path) : copyFolder;
  const canAudit = entry.type === 'directory' && canSetAuditing(realPath);
  // Leaving applies to the caller's tenant, so it is not offered in another tenant's tree.
  const canLeave = isMount && hasWriteKey && managesTenant() && pathOf(entry) === `/shared/${entry.name}`;
  /** @type {(dialog: unknown, props: object) => () => void} */
  const show = (dialog, props) => () => openDialog(html`<${dialog} ...${props} />`);
  const items = [
    ...readItems(entry, shown),
    !isLink && { text: 'Share', icon: 'share-2', run: show(ShareDialog, { path: realPath }) },
    ...bucketItems(traits, canWrite),
    { text: 'History', icon: 'clock', run: () => showHistory(isLink ? realPath.replace(/\/$/, '') : realPath) },
    canAudit && { text: 'Auditing', icon: 'scroll-text', run: show(AuditingDialog, { path: realPath }) },
    canRemove && !isMount && { text: 'Rename or move', icon: 'pencil', run: show(RenameDialog, { entry }) },
    copyTo !== undefined && { text: 'Copy', icon: 'copy', run: show(CopyDialog, { from: path, folder: copyTo }) },
    canRemove &&
      !isMount && {
        text: isLink ? 'Remove link' : 'Delete',
        icon: 'trash',
        danger: true,
        run: show(DeleteDialog, { entries: [entry] }),
      },
    canLeave && { text: 'Leave namespace', icon: 'log-out', danger: true, run: show(LeaveDialog, { entry }) },
  ];
  return html`<${Menu} label="Actions for ${visible(entry.name)}" items=${items} />`;
};

/** @type {import('../../components/table.js').Column<Row>[]} */
export const DETAIL_COLUMNS = [
  {
    title: 'Size',
    kind: 'number',
    width: '7rem',
    cell: ({ type, size, bucket }) =>
      html`<span class="muted">${formatBytes(type === 'file' ? size : bucketBytes(bucket))}</span>`,
  },
  {
    title: 'Modified',
    kind: 'number',
    width: '12.5rem',
    cell: ({ modified }) => html`<span class="muted">${formatTime(modified)}</span>`,
  },
];

/**
 * @param {List} list
 * @returns {import('../../components/table.js').Column<Api.Entry>[]}
 */
export const entryColumns = (list) => [
  { title: 'Name', cell: (entry) => nameCell(entry, list) },
  ...DETAIL_COLUMNS,
  { title: 'Actions', kind: 'actions', width: '3.75rem', cell: (entry) => menuCell(entry, list) },
];
