// Who created, changed, moved or deleted a file or folder.

import { changedBy } from '../../components/actor.js';
import { Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { Card } from '../../components/layout.js';
import { Empty } from '../../components/states.js';
import { pagedTable } from '../../components/table.js';
import { call } from '../../lib/api.js';
import { capitalize, formatBytes, formatDuration, formatExactTime } from '../../lib/format.js';
import { nameOf, parentOf } from '../../lib/paths.js';
import { html, useState } from '../../lib/preact.js';
import { usePages } from '../../lib/query.js';

const PAGE_SIZE = 50;

/** @type {Record<string, string>} */
const CHANGES = { replaced: 'Changed', removed: 'Deleted' };

/** @type {(change: Api.HistoryChange) => string} */
const labelOf = ({ change, from, path }) =>
  from && parentOf(from) !== parentOf(path) ? 'Moved' : (CHANGES[change] ?? capitalize(change));

/** @type {(change: Api.HistoryChange) => View} */
const pathCell = ({ path, from }) => html`
  <${Name} text=${`/${path}`} wrap />
  ${
    from &&
    html`<p>
      <small>from <${Name} text=${`/${from}`} wrap /></small>
    </p>`
  }
`;

/** @type {(props: { path: string }) => View} */
const HistoryDialog = ({ path }) => {
  const [retentionS, setRetentionS] = useState(0);
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const page = await call('GET history', { query: { path, after, limit: PAGE_SIZE }, signal });
      setRetentionS(page.retention_s);
      return { items: page.changes.map((change, index) => ({ ...change, index })), next: page.next };
    },
    [path],
  );
  const list = pagedTable(pages, {
    label: 'History',
    key: ({ index }) => index,
    empty: html`<${Empty} icon="clock" title="No recent changes" />`,
    columns: [
      { title: 'Change', width: '6.5rem', cell: labelOf },
      { title: 'Path', cell: pathCell },
      { title: 'By', width: '20%', cell: ({ actor }) => changedBy(actor) },
      { title: 'Size', kind: 'number', width: '6rem', optional: true, cell: ({ size }) => formatBytes(size) },
      { title: 'Time', width: '13.5rem', cell: ({ time }) => formatExactTime(time) },
    ],
  });
  return html`
    <${Dialog} title=${html`History of <${Name} text=${nameOf(path) || 'all files'} />`} size="full">
      ${
        retentionS > 0 &&
        html`<p class="muted">Changes are kept for ${formatDuration(retentionS * 1000)}. Reads are not listed.</p>`
      }
      <div><${Card} flush>${list}<//></div>
    <//>
  `;
};

/**
 * The path need not exist any more. It must not pass through a link.
 * @type {(path: string) => void}
 */
export const showHistory = (path) => openDialog(html`<${HistoryDialog} path=${path} />`);
