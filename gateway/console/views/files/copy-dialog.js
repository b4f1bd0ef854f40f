// Asks where to copy a file or folder.

import { Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { nameOf, parentOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { CopyProgressDialog } from './copy-progress-dialog.js';
import { beginFolderCopy, copyFile } from './copy.js';
import { DestinationFields, destinationOf, splitName } from './destination.js';
import { confirmVersionLoss } from './recovery.js';

/**
 * `folder` is the suggested destination.
 * @type {(props: { from: string, folder: string }) => View}
 */
export const CopyDialog = ({ from, folder }) => {
  const [name, isFolder] = [nameOf(from), from.endsWith('/')];
  const initial = { name: folder === parentOf(from) ? splitName(name, isFolder).join(' copy') : name, folder };
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const to = await destinationOf(fields, initial, isFolder);
    await confirmVersionLoss([to]);
    if (isFolder) {
      await beginFolderCopy(from, to);
      openDialog(html`<${CopyProgressDialog} from=${from} to=${to} />`);
    } else {
      await copyFile(from, to);
      toast(`Copied to "${nameOf(to)}".`);
    }
  };
  return html`
    <${Dialog} title=${html`Copy <${Name} text=${name} />`} submit="Copy" onSubmit=${submit}>
      <${DestinationFields} initial=${initial} isFolder=${isFolder} />
    <//>
  `;
};
