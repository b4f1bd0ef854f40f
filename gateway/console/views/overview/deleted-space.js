// The space that deleted files still occupy, and when it returns.

import { Card, Facts } from '../../components/layout.js';
import { formatBytes, formatDuration } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { linkTo } from '../../lib/router.js';

/** @type {(status: Api.Status) => string} */
function collectionTime({ filer }) {
  const { grace_ms: graceMs, oldest_ms: oldestMs } = filer?.garbage ?? {};
  if (!graceMs || typeof oldestMs !== 'number') return 'as soon as no backup needs it';
  const first = formatDuration(graceMs - oldestMs);
  const last = formatDuration(graceMs);
  const range = first === last ? `in about ${last}` : `in ${first} to ${last}`;
  return `${oldestMs < graceMs ? range : `within ${last}`}, unless a backup still needs it`;
}

/** @type {(props: { status: Api.Status }) => View} */
export const DeletedSpace = ({ status }) => {
  const { awaiting_collection_bytes: queued = 0, garbage_bytes: garbage = 0 } = status.space ?? {};
  if (queued + garbage === 0) return null;
  /** @type {(bytes: number, next: string) => View} */
  const stage = (bytes, next) => html`<strong>${formatBytes(bytes)}</strong>${bytes > 0 && ` ${next}.`}`;
  const items = [
    ['Awaiting collection', stage(queued, `will be collected ${collectionTime(status)}`)],
    ['Awaiting compaction', stage(garbage, 'returns when its volumes are compacted')],
  ];
  return html`
    <${Card}
      title="Space of deleted files"
      description="It returns after garbage collection and compaction. Sizes are before replication, without the trash."
      actions=${garbage > 0 && html`<a href=${linkTo('jobs')}>Compact in Jobs</a>`}
    >
      <${Facts} items=${items} />
    <//>
  `;
};
