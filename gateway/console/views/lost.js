// The files that cannot be read. Administrators see those of all tenants.

import { Badge, Name, Notice } from '../components/basics.js';
import { Card, Page } from '../components/layout.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { call } from '../lib/api.js';
import { formatBytes } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { usePages } from '../lib/query.js';
import { me } from '../lib/session.js';

/** @type {import('../components/table.js').Column<Api.LostFile>[]} */
const COLUMNS = [
  { title: 'Tenant', width: '10rem', cell: ({ tenant }) => html`<${Name} text=${tenant ?? me().tenant_name} />` },
  {
    title: 'File',
    cell: ({ path, version }) =>
      html`<${Name} text=${`/${path}`} wrap />${version && html`<small>Earlier version ${version}</small>`}`,
  },
  { title: 'Size', kind: 'number', width: '7rem', cell: ({ size }) => formatBytes(size) },
  { title: 'Volume', kind: 'number', width: '6rem', optional: true, cell: ({ volume }) => volume },
  {
    title: 'State',
    width: '8rem',
    cell: ({ abandoned }) =>
      abandoned ? html`<${Badge} tone="bad">Abandoned<//>` : html`<${Badge} tone="warn">Unreadable<//>`,
  },
];

/** @type {() => View} */
export const Lost = () => {
  const pages = usePages(async (/** @type {string | undefined} */ after, signal) => {
    const options = { query: { after }, signal };
    const { files, next } = await (me().administrator
      ? call('GET losses/files', options)
      : call('GET lost/{path}', { ...options, params: { path: '' } }));
    return { items: files, next };
  }, []);
  const empty = html`<${Empty} icon="circle-check" title="No lost files">No file is known to be unreadable.<//>`;
  const advice = html`<${Notice} tone="warn">
    An unreadable file returns with its server or bucket. An abandoned file was given up by an operator. Uploading the
    same data again restores either.
  <//>`;
  return html`
    <${Page} title="Lost files" description="Files and versions whose stored data cannot be read.">
      ${Boolean(pages.data?.length) && advice}
      <${Card} flush>
        ${pagedTable(pages, {
          label: 'Lost files',
          columns: COLUMNS,
          key: ({ tenant, path, version }) => JSON.stringify([tenant, path, version]),
          empty,
        })}
      <//>
    <//>
  `;
};
