// Restores a file or folder from a snapshot.

import { Name } from '../../components/basics.js';
import { Facts } from '../../components/layout.js';
import { formatTime } from '../../lib/format.js';
import { splitAddress } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { RestoreForm } from '../files/restore.js';

/**
 * `target` is the path that the dialog proposes.
 * @type {(props: { snapshot: Api.DirectorySnapshot, address: string, target: string }) => View}
 */
export const RestoreDialog = ({ snapshot, address, target }) => {
  const { original } = splitAddress(address);
  const facts = [
    [original.endsWith('/') ? 'Folder' : 'File', html`<${Name} text=${original} wrap />`],
    ['As of', formatTime(snapshot.created)],
  ];
  const title = html`Restore from <${Name} text=${snapshot.name} />`;
  return html`<${RestoreForm} title=${title} address=${address} proposed=${target}><${Facts} items=${facts} /><//>`;
};
