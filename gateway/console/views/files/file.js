// A single file, addressed by its path. The caller need not have access to its folder.

import { Button, Name } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { Card, Facts, Page } from '../../components/layout.js';
import { loaded } from '../../components/states.js';
import { download } from '../../lib/download.js';
import { formatBytes, formatTime } from '../../lib/format.js';
import { html, useEffect } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { Preview } from '../preview.js';
import { ShareDialog } from '../share-dialog.js';
import { canChangeAs } from './access.js';
import { Breadcrumbs, titleOf } from './breadcrumbs.js';
import { preview } from './columns.js';
import { stat } from './entries.js';
import { showHistory } from './history.js';
import { bucketButtons, useTraits } from './traits.js';
import { Unavailable } from './unavailable.js';

/** @type {(entry: Api.Entry) => View} */
const details = ({ size, modified, content_type: type, target }) => {
  const items = [
    ['Size', formatBytes(size)],
    ['Modified', formatTime(modified)],
    type && ['Type', html`<${Name} text=${type} />`],
    target && ['Stored at', html`<${Name} text=${`/${target}`} wrap />`],
  ];
  return html`<div class="card-body"><${Facts} items=${items.filter(Boolean)} /></div>`;
};

/** @type {(props: { path: string }) => View} */
export const SingleFile = ({ path }) => {
  const { data, error } = useQuery((signal) => stat(path, signal), [path]);
  const file = data?.type === 'file' ? data : undefined;
  useEffect(() => {
    if (data?.type === 'directory') location.replace(linkTo('files', `${path}/`));
    // This preview has the page's own history entry, so Back returns to where the user came from.
    else if (file && !document.querySelector('dialog[open]')) openDialog(html`<${Preview} entry=${file} />`);
  }, [data?.type]);
  const realPath = file?.target ? `/${file.target}` : path;
  const share = () => openDialog(html`<${ShareDialog} path=${realPath} />`);
  const traits = useTraits(path, file && { target: file.target ? `/${file.target}` : undefined });
  const { data: canWrite } = useQuery(
    async (signal) => file && canChangeAs('editor', realPath, signal),
    [realPath, Boolean(file)],
  );
  const actions =
    file &&
    html`
      ${canWrite !== undefined && bucketButtons(traits(path), canWrite)}
      <${Button} icon="clock" onClick=${() => showHistory(realPath)}>History<//>
      <${Button} icon="share-2" onClick=${share}>Share<//>
      <${Button} icon="eye" onClick=${() => preview(file)}>Preview<//>
      <${Button} kind="primary" icon="download" onClick=${() => download(path)}>Download<//>
    `;
  return html`
    <${Page} title=${html`<${Name} text=${titleOf(path)} />`} actions=${actions}>
      <div class="files">
        <${Card} flush>
          <div class="toolbar"><${Breadcrumbs} path=${path} /></div>
          ${error ? html`<${Unavailable} path=${path} error=${error} />` : loaded({ data: file }, details)}
        <//>
      </div>
    <//>
  `;
};
