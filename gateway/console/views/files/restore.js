// The dialog and the request that restore from the trash or a snapshot.

import { Field, Name, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { ApiError, call } from '../../lib/api.js';
import { enteredPath } from '../../lib/entered.js';
import { plural } from '../../lib/format.js';
import { nameOf } from '../../lib/paths.js';
import { html, useState } from '../../lib/preact.js';
import { useQuery, useSettled } from '../../lib/query.js';
import { RecoveryNotice, confirmVersionLoss } from './recovery.js';

/**
 * @param {Api.RestoreRequest} body
 * @param {string} advice What the user can do if the target exists.
 * @returns {Promise<Api.UndoResult>}
 */
export async function restore(body, advice) {
  try {
    return await call('POST restore', { body });
  } catch (error) {
    if (!(error instanceof ApiError && error.code === 'already_exists')) throw error;
    throw new Error(`This path exists. ${advice}`, { cause: error });
  }
}

/**
 * Returns the full path that an entry gets. A file that is restored to a folder keeps its name.
 * @type {(text: string, proposed: string) => Promise<string>}
 */
async function targetOf(text, proposed) {
  const path = (await enteredPath(text, proposed)).replace(/^\/?/, '/');
  if (proposed.endsWith('/')) return path.replace(/\/?$/, '/');
  return path.endsWith('/') ? path + nameOf(proposed) : path;
}

/**
 * Confirms a restore, or throws if it did not do what the user asked for.
 * @type {(result: Api.UndoResult, existing: Api.OnExisting) => void}
 */
function report({ files, directories, skipped }, existing) {
  const isEmpty = files + directories === 0;
  const restored = isEmpty
    ? 'Nothing was restored.'
    : `Restored ${files > 0 ? plural(files, 'file') : plural(directories, 'folder')}.`;
  const rest = plural(skipped, 'entry', 'entries');
  if (skipped > 0 && existing !== 'keep')
    throw new Error(`${restored} ${rest} could not be restored at this path. Enter a new path.`);
  const text = skipped > 0 ? `${restored} Skipped ${rest}.` : restored;
  if (!isEmpty) return toast(text);
  throw new Error(`${text} ${skipped > 0 ? 'Enter a new path, or replace the existing files.' : 'The folder exists.'}`);
}

/** @type {(props: { proposed: string, to: string }) => View} */
const ReplaceWarning = ({ proposed, to }) => {
  const text = useSettled(to);
  const { data: target } = useQuery(() => targetOf(text, proposed), [text]);
  if (!target) return null;
  const name = html`<${Name} text=${target} wrap />`;
  const effect = target.endsWith('/')
    ? html`This replaces every file in ${name} that the saved folder also has, even a newer one. Other files stay.`
    : html`This replaces ${name}, even if it is newer.`;
  return html`<p>${effect}</p>
    <${RecoveryNotice} change="replace" paths=${[target]} />`;
};

/**
 * A dialog that restores what is at `address`, by default to the path `proposed`. The children precede the fields.
 * @type {(props: { title: View, address: string, proposed: string, children?: View }) => View}
 */
export const RestoreForm = ({ title, address, proposed, children }) => {
  const [choice, setChoice] = useState({ to: proposed, existing: 'refuse' });
  const replaces = choice.existing === 'replace';
  /** @type {(event: On<HTMLInputElement | HTMLSelectElement>) => void} */
  const choose = ({ currentTarget: { name, value } }) => setChoice((old) => ({ ...old, [name]: value }));
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async (fields) => {
    const existing = /** @type {Api.OnExisting} */ (fields.existing);
    const body = { from: address, to: await targetOf(fields.to, proposed), existing };
    if (existing !== 'replace') await confirmVersionLoss([body.to]);
    report(await restore(body, 'Enter another, or choose to keep or replace its files.'), existing);
  };
  return html`
    <${Dialog}
      title=${title}
      submit=${replaces ? 'Restore and replace' : 'Restore'}
      danger=${replaces}
      onSubmit=${submit}
    >
      ${children}
      <${Field} label="Path">
        <input name="to" defaultValue=${proposed} required autofocus autocomplete="off" onInput=${choose} />
      <//>
      <${Field} label="If it exists">
        <select name="existing" onChange=${choose}>
          <option value="refuse">Restore nothing</option>
          <option value="keep">Keep the existing files</option>
          <option value="replace">Replace the existing files</option>
        </select>
      <//>
      <div class="stack" role="status">
        ${
          replaces
            ? html`<${ReplaceWarning} proposed=${proposed} to=${choice.to} />`
            : html`<${Notice}>Nothing is replaced or deleted. For an exact copy, enter a new path.<//>`
        }
      </div>
    <//>
  `;
};
