// The search below a folder. The server examines a bounded number of entries for each request.

import { Button, Icon } from '../../components/basics.js';
import { call } from '../../lib/api.js';
import { plural } from '../../lib/format.js';
import { nameOf, pathOf } from '../../lib/paths.js';
import { html, useMemo, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { canBeInName, isHidden, stat } from './entries.js';
import { isListedAfter } from './sorting.js';

/** A round ends after this many requests or matches. The user then has to ask for the next. */
const ROUND_REQUESTS = 25;
const ROUND_MATCHES = 1000;

/** @typedef {{ path: string, after?: string, isMatch?: boolean }} Step A folder to search, or a known match. */
/** @typedef {Api.Entry & { root?: string }} Match `root` is the path of the step that found it. */
/** @typedef {{ entries: Match[], steps: Step[] }} Progress */
/**
 * @typedef {object} Search
 * @property {Api.Entry[]} [data] The matches so far.
 * @property {unknown} [error]
 * @property {boolean} isComplete
 * @property {(entry: Api.Entry) => boolean} covers Whether the search has passed the entry's position.
 * @property {() => void} [searchFurther] Set if the search has paused.
 */

/**
 * Removes the differences that the server ignores.
 * @type {(name: string) => string}
 */
export const fold = (name) =>
  name
    .normalize('NFD')
    .toLowerCase()
    .toUpperCase()
    .replace(/[\u0300-\u036f]/g, '')
    .normalize();

/** @type {(step: Step, name: string, signal: AbortSignal) => Promise<Progress>} */
async function take({ path, after, isMatch }, name, signal) {
  try {
    if (isMatch) return { entries: [await stat(path, signal)], steps: [] };
    const query = { name, after, limit: ROUND_MATCHES };
    const { entries, mounts, next } = await call('GET search/{path}', { params: { path }, query, signal });
    return {
      entries,
      steps: [...(next ? [{ path, after: next }] : []), ...mounts.map((mount) => ({ path: `/${mount}` }))],
    };
  } catch (error) {
    // One inaccessible namespace or shared folder must not end the search of the others.
    if (isHidden(error)) return { entries: [], steps: [] };
    throw error;
  }
}

/** @type {(step: Step, path: string) => boolean} */
const willReach = (step, path) => path.startsWith(step.path) && isListedAfter(path, step.path + (step.after ?? ''));

/** @type {(folder: string, roots: string[], name: string) => Step[]} */
function firstSteps(folder, roots, name) {
  if (!name || !canBeInName(name)) return [];
  const matches = roots.filter((path) => path !== folder && fold(nameOf(path)).includes(fold(name)));
  const folders = roots.filter((path) => path.endsWith('/')).sort();
  return [...matches.map((path) => ({ path, isMatch: true })), ...folders.map((path) => ({ path }))];
}

/**
 * @param {string} folder
 * @param {string[]} roots The folder, or else the paths in it that the caller can reach.
 * @param {string} name
 * @returns {Search}
 */
export function useSearch(folder, roots, name) {
  const job = useMemo(
    () => ({ rounds: 1, paused: /** @type {Progress | undefined} */ (undefined) }),
    [roots.join('\0'), name],
  );
  const [found, setFound] = useState(/** @type {{ job?: object, entries?: Api.Entry[] }} */ ({}));
  const { data, error } = useQuery(
    async (signal) => {
      // A further round continues where the last one paused. A refresh repeats all rounds.
      let { entries, steps } = job.paused ?? { entries: [], steps: firstSteps(folder, roots, name) };
      const rounds = job.paused ? 1 : job.rounds;
      const matchesMax = entries.length + rounds * ROUND_MATCHES;
      job.paused = undefined;
      for (let n = 0; steps.length > 0 && n < rounds * ROUND_REQUESTS && entries.length < matchesMax; n++) {
        const page = await take(steps[0], name, signal);
        const matches = page.entries.map((entry) => ({ ...entry, root: steps[0].path }));
        // Shared folders can contain each other. The inner one comes later, and gives at least the same access.
        entries = [...new Map([...entries, ...matches].map((entry) => [entry.path, entry])).values()];
        steps = [...page.steps, ...steps.slice(1)];
        setFound({ job, entries });
      }
      return { entries, steps };
    },
    [job, job.rounds],
  );
  const searchFurther = () => {
    Object.assign(job, { rounds: job.rounds + 1, paused: data });
    setFound({ job, entries: data?.entries });
  };
  return {
    data: data?.entries ?? (found.job === job && !error ? found.entries : undefined),
    error,
    isComplete: data?.steps.length === 0,
    covers: (entry) => data !== undefined && !data.steps.some((step) => willReach(step, pathOf(entry))),
    searchFurther: data?.steps.length ? searchFurther : undefined,
  };
}

/** @type {(props: { value: string, onChange: (value: string) => void }) => View} */
export const SearchBox = ({ value, onChange }) => html`
  <label class="name-filter">
    <${Icon} name="search" />
    <input
      type="search"
      aria-label="Search by name"
      placeholder="Search by name"
      maxlength="255"
      autocapitalize="off"
      value=${value}
      onInput=${(/** @type {On<HTMLInputElement>} */ event) => onChange(event.currentTarget.value)}
    />
  </label>
`;

/** @type {(props: { search: Search }) => View} */
export const SearchStatus = ({ search: { data, isComplete, searchFurther } }) => {
  if (!data || (isComplete && data.length === 0)) return null;
  const state = isComplete
    ? 'in this folder and below'
    : searchFurther
      ? 'so far. There may be more.'
      : 'so far. Searching…';
  return html`<div class="list-note">
    <span role="status">${plural(data.length, 'match', 'matches')} ${state}</span>
    ${!isComplete && html`<${Button} small aria-disabled=${!searchFurther} onClick=${searchFurther}>Search further<//>`}
  </div>`;
};
