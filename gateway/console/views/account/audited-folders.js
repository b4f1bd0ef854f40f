// The folders in which a tenant's own reads, overwrites, deletes and renames are recorded.

import { Button, Field, Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { Empty, loaded } from '../../components/states.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { enteredFolder } from '../../lib/entered.js';
import { formatTime, visible } from '../../lib/format.js';
import { nameOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { managesTenant, me } from '../../lib/session.js';
import { AccessRow } from '../share/parts.js';

const EFFECT =
  "Auditing records the tenant's own reads, overwrites, deletes and renames below a folder in the audit log.";

/**
 * Shared namespaces have no such setting, because they are always audited.
 * @type {(path: string) => boolean}
 */
export const canSetAuditing = (path) =>
  managesTenant() &&
  me().access !== 'read' &&
  (me().administrator || !path.startsWith('/tenant:')) &&
  !/^(\/tenant:[^/]+)?\/shared\/./.test(path);

/** @type {(path: string) => import('../../lib/query.js').Query<Api.AuditedDirectories>} */
const useAudited = (path) => useQuery((signal) => call('GET audit/directories', { query: { path }, signal }), [path]);

/** @type {(path: string, isOn: boolean) => Promise<void>} */
async function setAuditing(path, isOn) {
  const { directories } = await call(isOn ? 'PUT audit/directories' : 'DELETE audit/directories', { query: { path } });
  const outer = !isOn && directories.find((directory) => path.startsWith(directory.path));
  toast(
    outer ? `${path} is still audited as a part of ${outer.path}.` : `Auditing of ${path} is ${isOn ? 'on' : 'off'}.`,
  );
}

/** @type {(props: { path: string }) => View} */
export const AuditingDialog = ({ path }) => {
  const query = useAudited(path);
  const own = query.data?.directories.find((directory) => directory.path === path);
  const outer = query.data?.directories.find((directory) => directory !== own && path.startsWith(directory.path));
  const state = () => {
    if (own) return html`<p>Auditing has been on since ${formatTime(own.since)}. Turning it off keeps the records.</p>`;
    if (outer) return html`<p>This folder is audited as a part of <${Name} text=${outer.path} wrap />.</p>`;
    return html`<p>Auditing is off.</p>`;
  };
  return html`
    <${Dialog}
      title=${html`Auditing of <${Name} text=${nameOf(path) || 'all files'} />`}
      submit=${own ? 'Turn off' : 'Turn on'}
      disabled=${!query.data}
      onSubmit=${outer && !own ? undefined : () => setAuditing(path, !own)}
    >
      <p class="muted">${EFFECT}</p>
      ${loaded(query, state)}
    <//>
  `;
};

/** @type {(props: { root: string }) => View} */
const AddDialog = ({ root }) => {
  /** @type {(fields: Record<string, string>) => Promise<void>} */
  const add = async ({ folder }) => setAuditing(await enteredFolder(folder, '', root), true);
  return html`
    <${Dialog} title="Audit a folder" submit="Turn on" onSubmit=${add}>
      <${Field} label="Folder" hint="Enter / to audit all of the tenant's files.">
        <input name="folder" required autofocus autocomplete="off" />
      <//>
    <//>
  `;
};

/** @type {(props: { tenant: string }) => View} */
export const AuditedFolders = ({ tenant }) => {
  const root = tenant === me().tenant_name ? '/' : `/tenant:${tenant}/`;
  const query = useAudited(root);
  const canChange = canSetAuditing(root);
  /** @type {(directory: Api.AuditedDirectory) => View} */
  const row = ({ path, since }) => {
    const name = path.replace(root, '/');
    const turnOff = () => openDialog(html`<${AuditingDialog} path=${path} />`);
    return html`<${AccessRow} key=${path} icon="folder" name=${name} details=${[`Since ${formatTime(since)}`]}>
      ${
        canChange &&
        html`<${Button} small label="Turn off auditing of ${visible(name)}" onClick=${turnOff}>Turn off<//>`
      }
    <//>`;
  };
  /** @type {(audited: Api.AuditedDirectories) => View} */
  const list = ({ directories }) =>
    directories.length > 0
      ? html`<ul class="access-list">
          ${directories.map(row)}
        </ul>`
      : html`<${Empty} icon="scroll-text" title="No audited folders" />`;
  const add = () => openDialog(html`<${AddDialog} root=${root} />`);
  return html`
    <${Dialog}
      title=${html`Audited folders of <${Name} text=${tenant} />`}
      footer=${canChange && html`<${Button} icon="plus" onClick=${add}>Add folder<//>`}
    >
      <p class="muted">${EFFECT}</p>
      <div>${loaded(query, list)}</div>
    <//>
  `;
};
