// The bytes that deduplication and compression save.

import { Card } from '../../components/layout.js';
import { Empty, loaded } from '../../components/states.js';
import { call } from '../../lib/api.js';
import { formatBytes, formatPercent } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';

const REFRESH_MS = 120_000;

/** @type {(savings: Api.Savings) => View} */
function content(savings) {
  const {
    logical_bytes: logical,
    deduplication_saved_bytes: deduplicated,
    compression_saved_bytes: compressed,
  } = savings;
  if (logical === 0) return html`<${Empty} icon="file" title="No files yet">Savings appear once files are stored.<//>`;
  const parts = [
    { label: 'Stored', bytes: savings.stored_bytes, color: 'var(--series-1)' },
    { label: 'Deduplication', bytes: deduplicated, color: 'var(--series-2)' },
    { label: 'Compression', bytes: compressed, color: 'var(--series-3)' },
  ];
  const saved = deduplicated + compressed;
  return html`
    <p class="headline">
      <strong>${savings.estimated && 'About '}${formatBytes(saved)}</strong>${' '}
      <span class="muted">${formatPercent(saved / logical)} of ${formatBytes(logical)}, before replication</span>
    </p>
    <div class="stacked-bar" aria-hidden="true">
      ${parts.map(({ bytes, color }) => bytes > 0 && html`<i style=${{ flexGrow: bytes, color }} />`)}
    </div>
    <div class="row spread">
      ${parts.map(
        ({ label, bytes, color }) =>
          html`<span class="legend-entry"
            ><i class="swatch" style=${{ color }} />${label} <strong>${formatBytes(bytes)}</strong></span
          >`,
      )}
    </div>
  `;
}

/** @type {(signal: AbortSignal) => Promise<Api.Savings>} */
const load = (signal) => call('GET cluster/savings', { signal });

/** @type {() => View} */
export const Savings = () => html`<${Card} title="Space saved">${loaded(useQuery(load, [], REFRESH_MS), content)}<//>`;
