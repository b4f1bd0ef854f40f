// Renames an entry or moves it to another folder.

import { Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { nameOf, parentOf, pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { DestinationFields, destinationOf } from './destination.js';
import { rename } from './entries.js';
import { confirmVersionLoss } from './recovery.js';

/** @type {(props: { entry: Api.Entry }) => View} */
export const RenameDialog = ({ entry }) => {
  const [from, isFolder] = [pathOf(entry), entry.type === 'directory'];
  const initial = { name: entry.name, folder: parentOf(from) };
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const to = await destinationOf(fields, initial, isFolder);
    if (to === from) return;
    await confirmVersionLoss([from], [to]);
    await rename(from, to);
    toast(parentOf(to) === initial.folder ? `Renamed to "${nameOf(to)}".` : `Moved "${entry.name}".`);
  };
  return html`
    <${Dialog} title=${html`Rename or move <${Name} text=${entry.name} />`} submit="Save" onSubmit=${submit}>
      <${DestinationFields} initial=${initial} isFolder=${isFolder} />
    <//>
  `;
};
