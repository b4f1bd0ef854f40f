// The form and the request that restore from the trash or a snapshot.

import { Field } from '../../components/basics.js';
import { ApiError, call } from '../../lib/api.js';
import { enteredPath } from '../../lib/entered.js';
import { splitAddress } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';

/** @type {(props: { original: string, onChange?: (event: Event) => void }) => View} */
export const RestoreFields = ({ original, onChange }) => html`
  <${Field} label="Path">
    <input name="to" defaultValue=${original} required autofocus autocomplete="off" onInput=${onChange} />
  <//>
  <${Field} label="If it exists">
    <select name="existing" onChange=${onChange}>
      <option value="refuse">Restore nothing</option>
      <option value="keep">Keep the existing files</option>
      <option value="replace">Replace the existing files</option>
    </select>
  <//>
`;

/**
 * @param {string} address
 * @param {Record<string, string>} fields The values of `RestoreFields`.
 * @param {string} [proposed] The path with which the form began.
 * @returns {Promise<Api.UndoResult>}
 */
export async function restore(address, fields, proposed = splitAddress(address).original) {
  const existing = /** @type {Api.OnExisting} */ (fields.existing);
  const to = await enteredPath(fields.to, proposed);
  try {
    return await call('POST restore', { body: { from: address, to, existing } });
  } catch (error) {
    if (!(error instanceof ApiError && error.code === 'already_exists')) throw error;
    throw new Error('This path exists. Enter another, or choose to keep or replace its files.', { cause: error });
  }
}
