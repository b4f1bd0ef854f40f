// The fields that name the destination of a move or a copy.

import { Field } from '../../components/basics.js';
import { enteredFolder, enteredName } from '../../lib/entered.js';
import { html } from '../../lib/preact.js';
import { joinPath } from './entries.js';

/** @typedef {{ name: string, folder: string }} Destination */

/**
 * Splits a name before its extension. A folder has none.
 * @param {string} name
 * @param {boolean} isFolder
 * @returns {[string, string]}
 */
export function splitName(name, isFolder) {
  const dot = isFolder ? -1 : name.lastIndexOf('.');
  return dot > 0 ? [name.slice(0, dot), name.slice(dot)] : [name, ''];
}

/**
 * Returns the path that the fields name.
 * @param {Record<string, string>} fields
 * @param {Destination} initial
 * @param {boolean} isFolder
 * @returns {Promise<string>}
 */
export async function destinationOf(fields, initial, isFolder) {
  const folder = await enteredFolder(fields.folder, initial.folder);
  const name = await enteredName(fields.name, folder, initial.name);
  return joinPath(folder, name) + (isFolder ? '/' : '');
}

/** @type {(props: { initial: string, autofocus?: boolean }) => View} */
export const FolderField = ({ initial, autofocus }) => html`
  <${Field} label="Folder" hint="Missing folders are created. An existing file or folder is never replaced.">
    <input name="folder" defaultValue=${initial} required autofocus=${autofocus} autocomplete="off" />
  <//>
`;

/** @type {(props: { initial: Destination, isFolder: boolean }) => View} */
export const DestinationFields = ({ initial, isFolder }) => {
  /** @type {(event: On<HTMLInputElement>) => void} */
  const selectStem = ({ currentTarget: input }) =>
    input.setSelectionRange(0, splitName(input.value, isFolder)[0].length);
  return html`
    <${Field} label="Name">
      <input name="name" defaultValue=${initial.name} required autofocus autocomplete="off" onFocus=${selectStem} />
    <//>
    <${FolderField} initial=${initial.folder} />
  `;
};
