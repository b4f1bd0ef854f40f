// The contents of a folder, or the matches of a search below it.

import { Badge, Button, Name, Notice } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card, Page } from '../../components/layout.js';
import { Empty } from '../../components/states.js';
import { pagedTable } from '../../components/table.js';
import { pathOf } from '../../lib/paths.js';
import { html, useLayoutEffect, useMemo, useStore } from '../../lib/preact.js';
import { useQuery, useSettled } from '../../lib/query.js';
import { linkTo, useParameters } from '../../lib/router.js';
import { bucketBytes, bucketSummary, useBuckets } from '../bucket/summary.js';
import { ShareDialog } from '../share-dialog.js';
import { READ_ONLY, loadAccess, useCopyFolder, useMatchAccess } from './access.js';
import { Breadcrumbs, titleOf } from './breadcrumbs.js';
import { entryColumns } from './columns.js';
import { DropZone } from './drop-zone.js';
import { Grid, useLayout } from './grid.js';
import { showHistory } from './history.js';
import { useContents, useLocalPages } from './listing.js';
import { NewFolderDialog } from './new-folder-dialog.js';
import { Reachable } from './reachable.js';
import { SearchBox, SearchStatus, useSearch } from './search.js';
import { SelectionBar, useSelection } from './selection.js';
import { OrderSelect, chosenOrder, sortable, sorted } from './sorting.js';
import { bucketButtons, suspensionNotice, useTraits } from './traits.js';
import { Unavailable } from './unavailable.js';
import { UploadButton } from './upload-button.js';

/** @type {(entry: Api.Entry, bucket?: Api.Bucket) => import('./columns.js').Row} */
const withBucket = (entry, bucket) => (bucket ? { ...entry, bucket, size: bucketBytes(bucket) ?? 0 } : entry);

/** @type {(props: { path: string }) => View} */
export const Folder = ({ path }) => {
  const [{ search: filter }, setParameters] = useParameters({ search: '' });
  /** @type {(text: string) => void} */
  const setFilter = (text) => setParameters({ search: text });
  const [name, order] = [useSettled(filter.trim()), useStore(chosenOrder)];
  const { listing, reachable, isClosed } = useContents(path);
  const roots = isClosed ? reachable.items.map((item) => item.path) : [path];
  const search = useSearch(path, roots, name);
  const { data, error, isComplete, covers } = name ? search : listing;
  const isTreeRoot = /^\/(tenant:[^/]+\/)?$/.test(path);
  const buckets = useBuckets(path, isTreeRoot && !isClosed);
  const shown = useMemo(() => {
    const rows = data?.map((entry) => withBucket(entry, buckets?.get(pathOf(entry))));
    return rows && isComplete ? sorted(rows, order) : rows;
  }, [data, buckets, isComplete, order]);
  const { isGrid, layoutSwitch } = useLayout(data ?? []);
  const localPages = useLocalPages({ data: shown, error }, [name, order]);
  const pages = name || isComplete ? localPages : { ...listing, data: shown };
  const { data: known } = useQuery(
    async (signal) => (isClosed ? undefined : loadAccess(path, signal)),
    [path, isClosed],
  );
  const access = known ?? READ_ONLY;
  const { canWrite, target } = access;
  const copyFolder = useCopyFolder(path, isClosed ? READ_ONLY : known);
  const selection = useSelection({ search: name, page: pages.data ?? [], loaded: data, part: listing.number, covers });
  /** @type {(match: import('./search.js').Match) => boolean} */
  const isElsewhere = ({ root = path }) => root !== path;
  const traits = useTraits(
    path,
    known,
    pages.data?.filter((entry) => !isElsewhere(entry)),
  );
  const matchAccess = useMatchAccess(pages.data?.filter(isElsewhere) ?? []);
  /** @type {(entry: Api.Entry) => import('./access.js').EntryAccess} */
  const accessOf = (entry) => (isElsewhere(entry) ? matchAccess(entry) : { ...access, traits: traits(pathOf(entry)) });
  useLayoutEffect(() => scrollTo(0, 0), [pages.number]);

  const ownBucket = useBuckets(path, Boolean(traits(path)?.bucket) && !target)?.get(path);
  const share = () => openDialog(html`<${ShareDialog} path=${target ?? path} />`);
  const newFolder = () => openDialog(html`<${NewFolderDialog} parent=${path} />`);
  const actions = html`
    ${bucketButtons(traits(path), canWrite)} ${!canWrite && html`<${Badge}>View only<//>`}
    <${Button} icon="clock" onClick=${() => showHistory(target ?? path)}>History<//>
    <${Button} icon="archive" href=${linkTo('snapshots', target ?? path)}>Snapshots<//>
    ${!isTreeRoot && html`<${Button} icon="share-2" onClick=${share}>Share<//>`}
    ${
      canWrite &&
      html`<${Button} icon="folder-plus" onClick=${newFolder}>New folder<//><${UploadButton} folder=${path} />`
    }
  `;
  const clearSearch = html`<${Button} onClick=${() => setFilter('')}>Clear the search<//>`;
  const empty = name
    ? isComplete &&
      html`<${Empty} icon="search" title="No matching names" action=${clearSearch}>
        No name in this folder or below it contains this text. Links are not followed.
      <//>`
    : html`<${Empty} icon="folder-open" title="This folder is empty"
        >${canWrite && 'Drop files here, or choose Upload.'}<//
      >`;
  const context = { folder: path, shown, isSearch: Boolean(name), accessOf, copyFolder };
  const plain = entryColumns(context);
  const columns = [selection.column, ...(isComplete ? plain.map((each) => sortable(each, order)) : plain)];
  const unavailable = html`<${Unavailable} path=${path} error=${listing.error} />`;
  const note = name
    ? html`<${SearchStatus} search=${search} />`
    : (listing.previous || listing.next) &&
      html`<p class="list-note">This folder is too large to sort. Search to narrow it down.</p>`;
  /** @type {(entries: Api.Entry[]) => View} */
  const grid = (entries) =>
    html`<${Grid} key=${pages.number} entries=${entries} list=${context} selection=${selection.column} />`;
  const options = { label: 'Files', columns, key: pathOf, empty, compact: true };
  const list = pagedTable(pages, options, isGrid ? grid : undefined);
  const substitute = isClosed ? html`<${Reachable} reachable=${reachable} empty=${unavailable} />` : unavailable;
  return html`
    <${Page}
      title=${html`<${Name} text=${titleOf(path)} />`}
      description=${bucketSummary(path, ownBucket)}
      actions=${known && actions}
    >
      ${
        target &&
        html`<${Notice}>
          A link leads to this folder, which is stored at${' '}
          <a href=${linkTo('files', target)}><${Name} text=${target} wrap /></a>.
          ${canWrite && ' Open it there to rename or delete its contents.'}
        <//>`
      }
      ${canWrite && suspensionNotice(traits(path))}
      <div class="files">
        <${Card} flush>
          <div class="toolbar">
            <${Breadcrumbs} path=${path} />
            ${layoutSwitch}
            ${(roots.length > 0 || filter) && html`<${SearchBox} value=${filter} onChange=${setFilter} />`}
            ${(name || !(error || isClosed)) && html`<${OrderSelect} order=${order} disabled=${!isComplete} />`}
          </div>
          ${(isClosed || listing.error) && !name ? substitute : html`${note}${list}`}
        <//>
        ${
          selection.entries.length > 0 &&
          html`<${SelectionBar} selection=${selection} folder=${path} access=${access} />`
        }
      </div>
      <${DropZone} folder=${path} canWrite=${canWrite} />
    <//>
  `;
};
