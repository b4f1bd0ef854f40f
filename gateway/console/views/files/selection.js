// The selected entries of a folder or a search, which may be on several pages, and the bar with their actions.
//
// An action on a selection sends one ordinary request for each entry, so it is not atomic. The API has an archive only
// for a whole folder, and 1,000 names do not fit in a presigned URL. An archive built by the page would need a `blob:`
// URL and memory for all of it. So the console starts one streamed download for each entry, 300 ms apart, because
// browsers drop downloads that start in quick succession.
//
// An entry that is missing after a reload of the list leaves the selection only if the loaded page or search covers its
// position. Otherwise new entries may have pushed it to a later page.

import { Button } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { download } from '../../lib/download.js';
import { formatCount, plural, visible } from '../../lib/format.js';
import { pathOf } from '../../lib/paths.js';
import { html, useLayoutEffect, useMemo, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { loadAccess } from './access.js';
import { DeleteDialog } from './delete-dialog.js';
import { DownloadDialog } from './download-dialog.js';
import { contentPath } from './entries.js';
import { MoveDialog } from './move-dialog.js';

/** Each selected entry costs a request in every action. */
const SELECTED_MAX = 1000;

/** @typedef {import('./search.js').Match} Match */
/**
 * @typedef {object} Selection
 * @property {Match[]} entries
 * @property {(entry: Api.Entry) => boolean} isOnPage
 * @property {(entries: Api.Entry[]) => void} deselect
 * @property {import('../../components/table.js').Column<Api.Entry>} column The checkboxes.
 */

/**
 * A new entry with the name of a deleted one must not start out selected.
 * @type {(entry: Api.Entry) => string}
 */
const keyOf = ({ id, path }) => `${id}/${path}`;

/**
 * @param {object} list
 * @param {string} list.search A change clears the selection.
 * @param {Api.Entry[]} list.page The visible entries.
 * @param {Api.Entry[]} [list.loaded] The whole list, or one part of a list that is too long to load.
 * @param {number} list.part The number of that part.
 * @param {(entry: Api.Entry) => boolean} [list.covers] Whether `loaded` would contain the entry if it still existed.
 * @returns {Selection}
 */
export function useSelection({ search, page, loaded, part, covers = () => true }) {
  const [selected, setSelected] = useState(() => /** @type {Map<string, Match>} */ (new Map()));
  /** @type {Selection['deselect']} */
  const deselect = (entries) => {
    const keys = new Set(entries.map(keyOf));
    setSelected((old) => new Map([...old].filter(([key]) => !keys.has(key))));
  };
  /** @type {(entries: Api.Entry[]) => void} */
  const select = (entries) => {
    const all = new Map(selected);
    for (const entry of entries) all.set(keyOf(entry), entry);
    if (all.size > SELECTED_MAX) toast(`A selection holds at most ${plural(SELECTED_MAX, 'item')}.`, 'bad');
    setSelected(new Map([...all].slice(0, SELECTED_MAX)));
  };
  useLayoutEffect(() => setSelected(new Map()), [search]);
  const previous = useMemo(() => ({ entries: /** @type {Api.Entry[]} */ ([]) }), [search, part]);
  // An entry that disappears when the list is reloaded leaves the selection, unless new ones have pushed it out.
  useLayoutEffect(() => {
    if (!loaded) return;
    const present = new Set(loaded.map(keyOf));
    const missing = previous.entries.filter((entry) => !present.has(keyOf(entry)) && covers(entry));
    previous.entries = loaded;
    if (missing.length > 0) deselect(missing);
  }, [loaded]);

  /** @type {(entry: Api.Entry) => boolean} */
  const isSelected = (entry) => selected.has(keyOf(entry));
  const [isAll, isAny] = [page.every(isSelected), page.some(isSelected)];
  const cannotGrow = isAll || (isAny && selected.size === SELECTED_MAX);
  const title = html`<input
    type="checkbox"
    aria-label="Select all on this page"
    checked=${isAll}
    indeterminate=${isAny && !isAll}
    onChange=${() => (cannotGrow ? deselect(page) : select(page))}
  />`;
  /** @type {(entry: Api.Entry) => View} */
  const cell = (entry) =>
    html`<input
      type="checkbox"
      aria-label="Select ${visible(entry.name)}"
      checked=${isSelected(entry)}
      onChange=${() => (isSelected(entry) ? deselect([entry]) : select([entry]))}
    />`;
  const pageKeys = new Set(page.map(keyOf));
  return {
    entries: [...selected.values()],
    isOnPage: (entry) => pageKeys.has(keyOf(entry)),
    deselect,
    column: { title, kind: 'select', cell },
  };
}

/**
 * A search can match both a folder and its contents.
 * @type {(entries: Api.Entry[]) => Api.Entry[]}
 */
function outermost(entries) {
  const folders = entries.filter(({ type }) => type === 'directory');
  return entries.filter((entry) => !folders.some((folder) => folder !== entry && entry.path.startsWith(folder.path)));
}

/**
 * Whether the caller can move and delete all of the entries.
 * @type {(entries: Match[], folder: string, access: import('./columns.js').Access) => boolean}
 */
function useCanRemove(entries, folder, access) {
  const roots = new Set(entries.map(({ root = folder }) => root));
  // A move stays in one tree, and the delete dialog describes the trash of only one.
  const [root] = roots.size === 1 ? roots : [];
  const { data } = useQuery(async (signal) => (root && root !== folder ? loadAccess(root, signal) : undefined), [root]);
  // Removing the root itself would change its parent.
  const hasFixedEntry = entries.some((entry) => entry.type === 'mount' || pathOf(entry) === root);
  return Boolean((root === folder ? access : data)?.canRemove) && !hasFixedEntry;
}

/**
 * The properties with which a `BatchDialog` acts on some of the selected entries.
 * @type {(selection: Selection, entries?: Api.Entry[]) => Required<import('./batch-dialog.js').Batch>}
 */
export const batchOf = (selection, entries = selection.entries) => ({
  entries,
  elsewhere: entries.filter((entry) => !selection.isOnPage(entry)).length,
  onDone: selection.deselect,
});

/**
 * The bar that counts and clears a selection. The children are its actions.
 * @type {(props: { selection: Selection, children: View }) => View}
 */
export const SelectionFrame = ({ selection, children }) => {
  const { entries, elsewhere } = batchOf(selection);
  const clear = () => selection.deselect(entries);
  return html`
    <div class="selection-bar" role="group" aria-label="Selection">
      <div class="line">
        <${Button} kind="quiet" small icon="x" label="Clear the selection" onClick=${clear} />
        <span role="status">
          <strong>${formatCount(entries.length)} selected</strong>
          ${elsewhere > 0 && html`<span class="muted">, ${formatCount(elsewhere)} on other pages</span>`}
        </span>
      </div>
      <div class="line">${children}</div>
    </div>
  `;
};

/** @type {(props: { selection: Selection, folder: string, access: import('./columns.js').Access }) => View} */
export const SelectionBar = ({ selection, folder, access }) => {
  const { entries } = selection;
  const canRemove = useCanRemove(entries, folder, access);
  /** @type {(dialog: unknown, covered: Api.Entry[]) => void} */
  const show = (dialog, covered) => openDialog(html`<${dialog} ...${batchOf(selection, covered)} />`);
  const save = () => (entries.length === 1 ? download(contentPath(entries[0])) : show(DownloadDialog, entries));
  return html`
    <${SelectionFrame} selection=${selection}>
      <${Button} small icon="download" onClick=${save}>Download<//>
      ${
        canRemove &&
        html`<${Button} small icon="arrow-right" onClick=${() => show(MoveDialog, outermost(entries))}>Move<//>
          <${Button} small icon="trash" onClick=${() => show(DeleteDialog, outermost(entries))}>Delete<//>`
      }
    <//>
  `;
};
