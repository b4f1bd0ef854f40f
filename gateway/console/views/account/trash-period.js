// The setting that keeps deleted and overwritten files.

import { Field, Name } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { formatDuration } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';

const PERIODS_S = [0, 1, 7, 14, 30, 90, 365].map((days) => days * 86_400);

/**
 * Loads the period, in seconds, of the tree that has this path.
 * @type {(path: string) => import('../../lib/query.js').Query<number>}
 */
export const useTrashPeriod = (path) =>
  useQuery(async (signal) => (await call('GET trash', { query: { path, limit: 1 }, signal })).period_s, [path]);

/** @type {(tenant: string, seconds: string) => Promise<unknown>} */
export const setTrashPeriod = (tenant, seconds) =>
  call('PUT trash', { query: { path: `/tenant:${tenant}/` }, body: { period_s: Number(seconds) } });

/** @type {(props: { current?: number }) => View} */
export const TrashField = ({ current = 0 }) => html`
  <${Field}
    label="Trash"
    hint="Deleted and overwritten files can be restored, and count against the quota until they expire."
  >
    <select name="trash">
      ${[...new Set([...PERIODS_S, current])].map(
        (seconds) => html`
          <option value=${seconds} defaultSelected=${seconds === current}>
            ${seconds ? `Keep for ${formatDuration(seconds * 1000)}` : 'Off'}
          </option>
        `,
      )}
    </select>
  <//>
`;

/** @type {(props: { tenant: { name: string } }) => View} */
export const TrashPeriodDialog = ({ tenant: { name } }) => {
  const period = useTrashPeriod(`/tenant:${name}/`);
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const save = async ({ trash }) => {
    await setTrashPeriod(name, trash);
    toast('Saved the trash period.');
  };
  const title = html`Trash period of <${Name} text=${name} />`;
  return html`
    <${Dialog} title=${title} submit="Save" disabled=${period.data === undefined} onSubmit=${save}>
      ${loaded(period, (current) => html`<${TrashField} current=${current} />`)}
      <p>Items that are already in the trash keep their expiry.</p>
    <//>
  `;
};
