// The history of a versioned bucket: a file's versions, and a folder's deleted files.

import { Badge, Button, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog, useClose } from '../../components/dialog.js';
import { Empty, loaded } from '../../components/states.js';
import { Pager } from '../../components/table.js';
import { toast } from '../../components/toasts.js';
import { call, messageOf } from '../../lib/api.js';
import { download } from '../../lib/download.js';
import { formatBytes, formatExactTime, formatTime, visible } from '../../lib/format.js';
import { nameOf, parentOf } from '../../lib/paths.js';
import { html, useState } from '../../lib/preact.js';
import { refresh, usePages } from '../../lib/query.js';
import { AccessRow } from '../share/parts.js';
import { confirmReplace } from './recovery.js';

const PAGE_ITEMS = 50;

/** @type {(props: { path: string, canWrite: boolean }) => View} */
export const Versions = ({ path, canWrite }) => {
  const close = useClose();
  const [state, setState] = useState({ isBusy: false, error: '' });
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const query = { after, limit: PAGE_ITEMS };
      const { versions, next } = await call('GET versions/{path}', { params: { path }, query, signal });
      return { items: versions, next };
    },
    [path],
  );
  /** @type {(from: string, time: string) => Promise<void>} */
  const replaceWith = async (from, time) => {
    const { files } = await call('POST restore', { body: { from, existing: 'replace' } });
    if (files === 0) throw new Error('Another entry is in the way. Download the version instead.');
    toast(`Restored "${nameOf(path)}" as it was on ${time}.`);
    close();
  };
  /** @type {(from: string, time: string, isReplacedNext?: boolean) => Promise<void>} */
  const restore = async (from, time, isReplacedNext) => {
    if (state.isBusy) return;
    setState({ isBusy: true, error: '' });
    const replace = () => replaceWith(from, time);
    try {
      // A version that replaces itself loses nothing.
      await (isReplacedNext ? replace() : confirmReplace([path], replace));
      setState({ isBusy: false, error: '' });
    } catch (error) {
      setState({ isBusy: false, error: messageOf(error) });
    }
    refresh();
  };
  /** @type {(version: Api.FileVersion, index: number) => View} */
  const row = ({ id, address, latest, replaced_next: isReplacedNext, size, modified }, index) => {
    const [time, label] = [formatExactTime(modified), `version ${index + 1}`];
    const details = [address ? formatBytes(size) : 'Deleted'];
    return html`<${AccessRow} key=${id} icon=${address ? 'file' : 'trash'} name=${time} details=${details}>
      ${address && isReplacedNext && html`<${Badge} tone="warn">Replaced next<//>`}
      ${latest && html`<${Badge} tone=${address ? 'good' : 'neutral'}>Current<//>`}
      ${
        address &&
        !latest &&
        canWrite &&
        html`<${Button} small label="Restore ${label}" onClick=${() => restore(address, time, isReplacedNext)}
          >Restore<//
        >`
      }
      ${
        address &&
        html`<${Button} small icon="download" label="Download ${label}" onClick=${() => download(address)} />`
      }
    <//>`;
  };
  return html`
    <${Dialog} title=${html`Versions of <${Name} text=${nameOf(path)} />`}>
      ${
        pages.data?.some((version) => version.address && version.replaced_next) &&
        html`<${Notice} tone="warn"
          >Versioning is suspended, so the next write, restore or delete removes the version marked "Replaced next".<//
        >`
      }
      ${state.error && html`<${Notice} tone="bad"><${Name} text=${state.error} wrap /><//>`}
      <div>
        ${loaded(
          pages,
          (versions) =>
            html`<ul class="access-list versions">
              ${versions.map(row)}
            </ul>`,
        )}
      </div>
      <${Pager} pages=${pages} />
    <//>
  `;
};

/** @type {(props: { path: string, canWrite: boolean }) => View} */
export const DeletedFiles = ({ path, canWrite }) => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const query = { after, limit: PAGE_ITEMS };
      const { files, next } = await call('GET deleted/{path}', { params: { path }, query, signal });
      return { items: files, next };
    },
    [path],
  );
  /** @type {(file: Api.DeletedFile) => View} */
  const row = (file) => {
    const name = `/${file.path}`.slice(path.length);
    const details = [parentOf(name), formatTime(file.deleted)].filter(Boolean);
    const open = () => openDialog(html`<${Versions} path=${`/${file.path}`} canWrite=${canWrite} />`);
    return html`<${AccessRow} key=${name} icon="trash" name=${nameOf(name)} details=${details}>
      <${Button} small label="Versions of ${visible(name)}" onClick=${open}>Versions<//>
    <//>`;
  };
  const empty = html`<${Empty}
    icon="trash"
    title=${pages.previous || pages.next ? 'None on this page' : 'No deleted files'}
  />`;
  return html`
    <${Dialog} title=${html`Deleted files in <${Name} text=${nameOf(path)} />`}>
      <div>
        ${loaded(pages, (files) =>
          files.length > 0
            ? html`<ul class="access-list">
                ${files.map(row)}
              </ul>`
            : empty,
        )}
      </div>
      <${Pager} pages=${pages} />
    <//>
  `;
};
