// Importing another tenant's share with its reference.

import { Field, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { ApiError, call, messageOf } from '../../lib/api.js';
import { enteredPath } from '../../lib/entered.js';
import { formatBytes, plural, visible } from '../../lib/format.js';
import { html, useRef } from '../../lib/preact.js';

const ATTEMPTS_MAX = 5;
const RETRY_DELAY_MS = 1000;

/** @type {() => string} */
const randomKey = () => crypto.getRandomValues(new Uint32Array(4)).join('-');

/**
 * A large import runs in batches. Repeating an interrupted request with the same key resumes it.
 * @param {Api.NewImport} body
 * @param {string} key
 * @returns {Promise<Api.Imported>}
 */
async function runImport(body, key) {
  for (let attempt = 1; ; attempt++) {
    try {
      return await call('POST imports', { body, headers: { 'Idempotency-Key': key } });
    } catch (error) {
      if (!(error instanceof ApiError && [0, 503, 504].includes(error.status))) throw error;
      if (attempt === ATTEMPTS_MAX) {
        throw new Error(`The import was interrupted. ${messageOf(error)} Choose Import again to resume it.`, {
          cause: error,
        });
      }
      await new Promise((resolve) => setTimeout(resolve, attempt * RETRY_DELAY_MS));
    }
  }
}

/** @type {(props: { share?: Api.SharedItem }) => View} */
export const ImportDialog = ({ share }) => {
  const initial = share ? `/imports/${visible(share.name)}` : '';
  const last = useRef({ request: '', key: '' });
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const submit = async ({ reference, password, destination }) => {
    const target = await enteredPath(destination, initial);
    const body = { share_ref: reference.trim(), password: password || null, target_path: target };
    const request = JSON.stringify(body);
    if (request !== last.current.request) last.current = { request, key: randomKey() };
    const { files, bytes, path, left_out: skipped } = await runImport(body, last.current.key);
    toast(`Imported ${plural(files, 'file')} (${formatBytes(bytes)}) to /${path}`);
    if (skipped > 0) {
      const reason = 'that the share does not offer, such as later ones, or whose destination exists';
      toast(`Skipped ${plural(skipped, 'file')} ${reason}.`, 'bad');
    }
  };
  const source = html`Ask <${Name} text=${share?.owner ?? 'the owner'} wrap /> for it. It starts with hays_.`;
  return html`
    <${Dialog}
      title=${share ? html`Import <${Name} text=${share.name} />` : 'Import a share'}
      submit="Import"
      onSubmit=${submit}
    >
      <${Field} label="Reference" hint=${source}>
        <input name="reference" class="mono" required autofocus autocomplete="off" spellcheck=${false} />
      <//>
      ${
        (!share || share.password) &&
        html` <${Field} label="Password">
          <input
            name="password"
            type="password"
            autocomplete="new-password"
            required=${Boolean(share)}
            placeholder=${share ? '' : 'If the share has one'}
          />
        <//>`
      }
      <${Field} label="Destination" hint="A new path in your files. The import counts against your quota.">
        <input
          name="destination"
          required
          autocapitalize="off"
          autocomplete="off"
          placeholder="/imports/reports"
          defaultValue=${initial}
        />
      <//>
    <//>
  `;
};
