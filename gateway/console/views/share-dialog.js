// The dialog that shares a file or folder, with a tab for each way of sharing.

import { Choice, Name } from '../components/basics.js';
import { Dialog } from '../components/dialog.js';
import { ApiError, call } from '../lib/api.js';
import { nameOf } from '../lib/paths.js';
import { html, useEffect, useState } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { managesTenant, me } from '../lib/session.js';
import { canChangeAs } from './files/access.js';
import { NamespaceTab } from './share/namespace.js';
import { canWrite, locate } from './share/parts.js';
import { PermissionTab } from './share/permission.js';
import { LinkTab } from './share/public-link.js';
import { ReferenceTab } from './share/reference.js';

/**
 * Returns the shared namespace that contains a path, if the caller may see one.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<Api.Namespace | null>}
 */
async function enclosingNamespace(path, signal) {
  const { tenant, inner } = locate(path);
  const name = /^\/shared\/([^/]+)\//.exec(inner)?.[1];
  if (!name || !managesTenant()) return null;
  try {
    const namespace = await call('GET namespaces/{name}', { params: { name }, signal });
    // A tenant that has not joined can have a private folder at the same path.
    return namespace.members?.some((member) => member.joined && member.tenant === `tenant:${tenant}`)
      ? namespace
      : null;
  } catch (error) {
    if (error instanceof ApiError && [400, 404].includes(error.status)) return null;
    throw error;
  }
}

/** @type {(props: { path: string }) => View} */
export const ShareDialog = ({ path }) => {
  const { tenant, inner, isOwn } = locate(path);
  const managesTree = me().administrator || (isOwn && managesTenant());
  const [selected, select] = useState(managesTree ? 'permission' : '');
  // A tab stays mounted once it has been opened, because a reference or link in it is shown only once.
  const [opened, setOpened] = useState([selected]);
  const enclosing = useQuery((signal) => enclosingNamespace(path, signal), [path]);
  const namespace = enclosing.data;

  const tabs = [
    {
      id: 'permission',
      title: 'People',
      summary: `The people you add work with your original${path.endsWith('/') ? ', including all that is or will be in it' : ''}.`,
      content: html`<${PermissionTab} path=${path} namespace=${namespace} />`,
      isShown: true,
    },
    {
      id: 'link',
      title: 'Public link',
      summary: 'Anyone with the link can open it without an account, until it expires or is revoked.',
      content: html`<${LinkTab} path=${path} />`,
      isShown: true,
    },
    {
      id: 'reference',
      title: 'Send a copy',
      summary:
        'Another organisation (tenant) imports its own copy with a code, called a reference. Files that you add or change later are left out.',
      content: html`<${ReferenceTab} path=${path} />`,
      isShown: managesTree && canWrite() && inner !== '/' && !namespace,
    },
    {
      id: 'namespace',
      title: 'Joint folder',
      summary: 'Several organisations (tenants) work in one folder with its own quota, called a shared namespace.',
      content: html`<${NamespaceTab} enclosing=${enclosing} />`,
      isShown: Boolean(namespace) || (isOwn && managesTenant() && canWrite()),
    },
  ].filter(({ isShown }) => isShown);
  const current = tabs.find(({ id }) => id === selected) ?? tabs[0];

  /** @type {(id: string) => void} */
  const open = (id) => {
    select(id);
    setOpened([...new Set([...opened, id])]);
  };
  // Only an owner can add people, so any other user starts with links.
  const isOwner = useQuery(async (signal) => managesTree || canChangeAs('owner', path, signal), [path]);
  useEffect(() => {
    const isKnown = isOwner.data !== undefined || isOwner.error;
    if (!selected && isKnown) open(isOwner.data ? 'permission' : 'link');
  });
  /** @type {(tab: (typeof tabs)[number]) => View} */
  const panel = ({ id, summary, content }) => html`
    <div key=${id} class="stack" hidden=${id !== current.id}>
      <p class="muted">${summary}</p>
      ${content}
    </div>
  `;
  return html`
    <${Dialog} size="wide" title=${html`Share <${Name} text=${nameOf(inner) || `all files of ${tenant}`} />`}>
      <div class="share-tabs">
        <${Choice}
          label="Way of sharing"
          options=${tabs.map(({ id, title }) => [id, title])}
          value=${selected && current.id}
          onChange=${open}
        />
      </div>
      ${tabs.filter(({ id }) => opened.includes(id)).map(panel)}
    <//>
  `;
};
