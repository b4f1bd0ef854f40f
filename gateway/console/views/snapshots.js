// Snapshots. A folder's path lists those that have it or are below it, and an address shows the contents of one.

import { splitAddress } from '../lib/paths.js';
import { html } from '../lib/preact.js';
import { SnapshotContents } from './snapshots/contents.js';
import { SnapshotList } from './snapshots/list.js';

/** @type {(props: { path: string }) => View} */
export const Snapshots = ({ path }) => {
  const folder = path.endsWith('/') ? path : `${path}/`;
  return html`<${splitAddress(folder).source ? SnapshotContents : SnapshotList} key=${folder} path=${folder} />`;
};
