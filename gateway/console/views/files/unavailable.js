// What is shown for a path that cannot be opened.

import { Button } from '../../components/basics.js';
import { Empty, Failure } from '../../components/states.js';
import { ApiError } from '../../lib/api.js';
import { parentOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { linkTo } from '../../lib/router.js';
import { managesTenant, me } from '../../lib/session.js';

/** @type {(props: { path: string, error: unknown }) => View} */
export const Unavailable = ({ path, error }) => {
  const status = error instanceof ApiError ? error.status : 0;
  const noun = path.endsWith('/') ? 'folder' : 'file';
  const up = html`<${Button} icon="folder-up" href=${linkTo('files', parentOf(path))}>Open the parent folder<//>`;
  const shared = html`<${Button} kind="primary" icon="inbox" href=${linkTo('shared')}>Go to Shared with me<//>`;
  if (status === 410) {
    return html`<${Empty} icon="ban" title="No longer available" action=${up}>
      Its owner has deleted it, moved it or revoked your access.
    <//>`;
  }
  const seesEverything = me().administrator || (managesTenant() && !path.startsWith('/tenant:'));
  const mayBeMissing = status === 404 || (status === 403 && !seesEverything);
  if (error && !mayBeMissing) return html`<${Failure} error=${error} />`;
  if (path === '/') {
    return html`<${Empty} icon="inbox" title="Nothing is shared with you yet">
      Ask a manager of your tenant for access to a folder. It will appear here.
    <//>`;
  }
  if (seesEverything) {
    return html`<${Empty} icon="search" title="No such ${noun}" action=${up}>It may have been moved or deleted.<//>`;
  }
  // The server does not reveal whether a path exists to a caller without access.
  return html`<${Empty} icon="lock" title="You cannot open this ${noun}" action=${shared}>
    It has not been shared with you, or it does not exist.
  <//>`;
};
