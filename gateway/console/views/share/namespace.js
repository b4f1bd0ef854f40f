// Creating a shared namespace, and managing its members.

import { Badge, Field, Irreversible, Name, Notice } from '../../components/basics.js';
import { Dialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { capitalize, formatBytes, formatTime, plural, visible } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { me } from '../../lib/session.js';
import { AccessRow, ActionButton, InlineForm, LevelField, canWrite, splitNames, withoutKind } from './parts.js';

/** @typedef {import('./parts.js').Fields} Fields */

const OWNER_RIGHTS = 'Owners can also delete the namespace.';

/** @type {(namespace: Api.Namespace) => boolean} */
const canManage = ({ permission }) => canWrite() && (permission === 'owner' || me().administrator);

/** @type {(namespace: Api.Namespace) => string} */
export const formatContents = ({ files, logical_bytes: bytes }) =>
  files > 0 ? `${plural(files, 'file')}, ${formatBytes(bytes)}` : 'No files';

/** @type {(props: { namespace: Api.Namespace }) => View} */
export const MemberList = ({ namespace }) => {
  /** @type {(member: Api.NamespaceMember) => View} */
  const row = ({ tenant, permission, joined, since }) => {
    const name = withoutKind(tenant);
    const isOwn = name === me().tenant_name;
    const remove = html`<${ActionButton}
      label=${visible(`Remove ${name} from ${namespace.name}`)}
      run=${() =>
        call('DELETE namespaces/{name}/members', { params: { name: namespace.name }, query: { member: tenant } })}
      success=${joined ? 'Member removed.' : 'Invitation withdrawn.'}
      >Remove<//
    >`;
    return html`
      <${AccessRow}
        key=${tenant}
        icon="building"
        name=${name}
        details=${[isOwn ? 'Your tenant' : `${joined ? 'Member since' : 'Invited'} ${formatTime(since)}`]}
      >
        ${!joined && html`<${Badge} tone="warn">Pending<//>`}<${Badge}>${capitalize(permission)}<//>
        ${canManage(namespace) && !isOwn && remove}
      <//>
    `;
  };
  const members = [...(namespace.members ?? [])].sort((a, b) => a.tenant.localeCompare(b.tenant));
  return html`<ul class="access-list">
    ${members.map(row)}
  </ul>`;
};

/** @type {(props: { name: string }) => View} */
const Members = ({ name }) => {
  const params = { name };
  const query = useQuery((signal) => call('GET namespaces/{name}', { params, signal }), [name]);
  /** @type {(fields: Fields, form: HTMLFormElement) => Promise<void>} */
  const invite = async ({ tenant, permission }, form) => {
    await call('POST namespaces/{name}/members', { params, body: { tenant: tenant.trim(), permission } });
    form.reset();
    toast('Members updated.');
  };
  const form = html`
    <${InlineForm}
      submit=${me().administrator ? 'Add member' : 'Invite'}
      hint="Access covers the whole namespace. To change a member’s access, enter its name again."
      onSubmit=${invite}
    >
      <div class="fields">
        <${Field} label="Tenant name"><input name="tenant" required autofocus autocapitalize="off" /><//>
        <${LevelField} hint=${OWNER_RIGHTS} />
      </div>
    <//>
  `;
  return loaded(
    query,
    (namespace) => html`
      ${canManage(namespace) && form}
      <section class="share-section">
        <h3>Members of <${Name} text=${namespace.name} wrap /></h3>
        <${MemberList} namespace=${namespace} />
      </section>
    `,
  );
};

/** @type {(props: { namespace: Api.Namespace }) => View} */
export const MembersDialog = ({ namespace }) => html`
  <${Dialog} size="wide" title=${html`Invite to <${Name} text=${namespace.name} />`}
    ><${Members} name=${namespace.name}
  /><//>
`;

/** @type {(props: { namespace: Api.Namespace }) => View} */
export const DeleteNamespaceDialog = ({ namespace }) => html`
  <${Dialog}
    danger
    title=${html`Delete <${Name} text=${namespace.name} />`}
    submit="Delete namespace"
    onSubmit=${() => call('DELETE namespaces/{name}', { params: { name: namespace.name } })}
  >
    <${Irreversible}>All members lose access immediately, and all files in the namespace are deleted.<//>
  <//>
`;

/** @type {(props: { onCreated: (namespace: Api.Namespace) => void }) => View} */
const NamespaceForm = ({ onCreated }) => {
  /** @type {(fields: Fields) => Promise<void>} */
  const create = async ({ name, tenants, permission }) => {
    const members = splitNames(tenants).map((tenant) => ({ tenant, permission }));
    onCreated(await call('POST namespaces', { body: { path: `/shared/${name.trim()}`, members } }));
  };
  return html`
    <${InlineForm}
      submit="Create namespace"
      hint="A new namespace starts empty. Copy files into it afterwards."
      onSubmit=${create}
    >
      <${Field} label="Namespace name" hint="Every member finds it in the folder /shared.">
        <input name="name" required autocapitalize="off" />
      <//>
      <div class="fields">
        <${Field} label="Tenants to invite" hint="Separate names with commas."
          ><input name="tenants" autocapitalize="off"
        /><//>
        <${LevelField} hint=${OWNER_RIGHTS} />
      </div>
    <//>
  `;
};

/** @type {(props: { enclosing: import('../../lib/query.js').Query<Api.Namespace | null> }) => View} */
export const NamespaceTab = ({ enclosing }) => {
  const [created, setCreated] = useState(/** @type {Api.Namespace | null} */ (null));
  if (created) {
    return html`
      <${Notice} tone="good">
        <a href=${linkTo('files', `${created.path}/`)}><${Name} text=${created.path} wrap /></a>${' '} is ready, and
        empty until you copy files into it.
      <//>
      <${Members} name=${created.name} />
    `;
  }
  return loaded(enclosing, (namespace) =>
    namespace ? html`<${Members} name=${namespace.name} />` : html`<${NamespaceForm} onCreated=${setCreated} />`,
  );
};
