// Moves the selected entries to another folder.

import { enteredFolder } from '../../lib/entered.js';
import { parentOf, pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { BatchDialog } from './batch-dialog.js';
import { FolderField } from './destination.js';
import { joinPath, rename } from './entries.js';
import { confirmVersionLoss } from './recovery.js';

/** @type {(props: import('./batch-dialog.js').Batch) => View} */
export const MoveDialog = (batch) => {
  const initial = parentOf(pathOf(batch.entries[0]));
  /** @type {(entry: Api.Entry, folder: string) => string} */
  const destinationOf = ({ name, type }, folder) => joinPath(folder, name) + (type === 'directory' ? '/' : '');
  /** @type {import('./batch-dialog.js').Action} */
  const action = {
    verb: 'Move',
    done: 'Moved',
    prepare: async (fields) => {
      const folder = await enteredFolder(fields.folder, initial);
      if (batch.entries.every((entry) => destinationOf(entry, folder) === pathOf(entry))) {
        throw new Error('The selection is already in this folder. Enter another one.');
      }
      const destinations = batch.entries.map((entry) => destinationOf(entry, folder));
      await confirmVersionLoss(batch.entries.map(pathOf), destinations);
      return { folder };
    },
    apply: (entry, { folder }) => rename(pathOf(entry), destinationOf(entry, folder)),
  };
  return html`<${BatchDialog} ...${batch} action=${action}><${FolderField} initial=${initial} autofocus /><//>`;
};
