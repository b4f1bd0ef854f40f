// Names the earlier files that a grant would open, before it is made.

import { Name, Notice } from '../../components/basics.js';
import { ApiError, call } from '../../lib/api.js';
import { html } from '../../lib/preact.js';
import { useQuery, useSettled } from '../../lib/query.js';
import { someOf } from './parts.js';

const NAMES_MAX = 10;

/**
 * Returns a line for each kind of earlier file.
 * @type {(path: string, signal?: AbortSignal) => Promise<string[]>}
 */
async function describeScope(path, signal) {
  try {
    const { snapshots, trash, versions, complete } = await call('GET permissions/scope', { query: { path }, signal });
    const deleted = trash.map((original) => `/${original}`);
    return [
      snapshots.length > 0 && `Snapshots: ${someOf(snapshots, NAMES_MAX)}`,
      deleted.length > 0 && `Trash: ${someOf(deleted, NAMES_MAX)}`,
      versions && 'The bucket’s old versions',
      !complete && 'Possibly further snapshots and trash items',
    ].filter((line) => line !== false);
  } catch (error) {
    // The grant itself reports an invalid or missing path.
    if (error instanceof ApiError && [400, 404].includes(error.status)) return [];
    return ['Any snapshots, trash items and versions. They could not be listed.'];
  }
}

/**
 * Returns the notice for a form that grants access to `path`, which is empty until one is entered. The form awaits
 * `requireShown` before it grants, because it can be submitted before the notice has loaded.
 * @type {(path: string) => { notice: View, requireShown: () => Promise<void> }}
 */
export function useGrantScope(path) {
  const isReady = useSettled(path) === path && path !== '';
  const { data: lines = [] } = useQuery(
    async (signal) => (isReady ? describeScope(path, signal) : []),
    [path, isReady],
  );
  const requireShown = async () => {
    if (lines.length === 0 && (await describeScope(path)).length > 0) {
      throw new Error('Nothing was granted yet. Check the earlier files that this opens, then submit again.');
    }
  };
  const notice =
    lines.length > 0 &&
    html`<div role="alert" class="grant-scope">
      <${Notice} tone="warn">
        This also opens earlier files, even if they were moved or deleted:
        <ul>
          ${lines.map((line) => html`<li><${Name} text=${line} wrap /></li>`)}
        </ul>
        To avoid that, share a new copy instead, or first delete these permanently.
      <//>
    </div>`;
  return { notice, requireShown };
}
