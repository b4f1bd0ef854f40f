// The dialog that previews and starts or cancels a drain, and the drains in progress.

import { Badge, Button, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { Card, Facts } from '../../components/layout.js';
import { loaded } from '../../components/states.js';
import { table } from '../../components/table.js';
import { toast } from '../../components/toasts.js';
import { ApiError, call, messageOf } from '../../lib/api.js';
import { formatBytes, formatCount, plural } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { Message } from '../overview/message.js';
import { Remark, ServerName, canChange, drainedAdvice } from './common.js';

/** @type {(props: { server: { node: string, address: string }, notice?: string | null, cancel?: boolean }) => View} */
export const DrainDialog = ({ server: { node, address }, notice, cancel }) => {
  const query = { server: node, cancel };
  const plan = useQuery((signal) => call('POST servers/drain', { query: { ...query, dry_run: true }, signal }), []);
  const start = async () => {
    await call('POST servers/drain', { query });
    toast(cancel ? `${address} is back in service.` : `Draining ${address}.`);
  };
  /** @type {(drain: Api.Drain) => View} */
  const show = ({ volumes, bytes, problem }) => html`
    <p>
      ${
        cancel
          ? 'The server keeps the volumes that it still holds, and gets new ones again. Moved volumes stay where they are.'
          : 'The server gets no new volumes, and its writable ones are sealed. Each replica is copied to another server before it is deleted here.'
      }
    </p>
    <${Facts}
      items=${[
        [cancel ? 'Volumes left' : 'Volumes to move', formatCount(volumes)],
        [cancel ? 'Data left' : 'Data to copy', formatBytes(bytes)],
      ]}
    />
    ${problem && !cancel && html`<${Notice} tone="warn"><${Name} text=${messageOf(problem)} wrap /><//>`}
    ${notice && !cancel && html`<${Notice} tone="warn"><${Message} text=${notice} /><//>`}
  `;
  const isRefused = plan.error instanceof ApiError && plan.error.status >= 400 && plan.error.status < 500;
  return html`
    <${Dialog}
      title=${html`${cancel ? 'Stop draining' : 'Drain'} <${ServerName} address=${address} />`}
      submit=${cancel ? 'Stop draining' : 'Drain'}
      danger=${!cancel}
      disabled=${!plan.data}
      onSubmit=${start}
    >
      ${isRefused ? html`<${Notice} tone="bad"><${Name} text=${messageOf(plan.error)} wrap /><//>` : loaded(plan, show)}
    <//>
  `;
};

/** @type {(drain: Api.Drain, nodes: Api.Node[]) => View} */
function remaining({ node, volumes, bytes, problem }, nodes) {
  const left = `${plural(volumes, 'volume')}, ${formatBytes(bytes)}`;
  const text = volumes > 0 ? left : `Nothing. ${drainedAdvice(node, nodes)}`;
  return html`<${Message} text=${text} /><${Remark} text=${problem} />`;
}

/** @type {(drain: Api.Drain) => View} */
function actions(drain) {
  const stop = () => openDialog(html`<${DrainDialog} server=${drain} cancel />`);
  return canChange() && html`<${Button} small onClick=${stop}>Stop draining<//>`;
}

/** @type {(props: { drains: Api.Drain[], nodes: Api.Node[] }) => View} */
export const Drains = ({ drains, nodes }) =>
  drains.length > 0 &&
  html`<${Card} title="Drains" flush>
    ${table(drains, {
      label: 'Drains',
      key: ({ node }) => node,
      columns: [
        { title: 'Server', cell: ({ address }) => html`<${ServerName} address=${address} />` },
        {
          title: 'State',
          width: '7rem',
          cell: ({ volumes }) =>
            volumes > 0 ? html`<${Badge} tone="info">Draining<//>` : html`<${Badge} tone="good">Drained<//>`,
        },
        { title: 'Left to move', cell: (drain) => remaining(drain, nodes) },
        { title: 'Actions', kind: 'actions', width: '9.5rem', cell: actions },
      ],
    })}
  <//>`;
