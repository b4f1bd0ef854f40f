// The dialogs that add and delete users and groups, and change a user's role or state.

import { Field, Irreversible, Name, Notice } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { toast } from '../../components/toasts.js';
import { call } from '../../lib/api.js';
import { html, useState } from '../../lib/preact.js';
import { IdentityFields, addIdentity, useIssuers } from './credentials.js';
import { DetailsDialog } from './details.js';
import { keyRequirement } from './principals.js';

/** @typedef {import('./principals.js').Principal} Principal */
/** @typedef {(fields: Record<string, string>) => Promise<void>} Submit */

/** @type {(props: { role?: Api.Role, disabled?: boolean }) => View} */
const RoleField = ({ role, disabled }) => html`
  <${Field} label="Role">
    <select name="role" disabled=${disabled}>
      <option value="member">Member: only what is granted</option>
      <option value="manager" defaultSelected=${role === 'manager'}>Manager: all files, users and their keys</option>
    </select>
  <//>
`;

/** @type {(fields: Record<string, string>) => Api.Role} */
const roleOf = ({ role }) => (role === 'manager' ? role : 'member');

/** @type {(props: { tenant: string }) => View} */
export const AddUserDialog = ({ tenant }) => {
  const { data: issuers = [] } = useIssuers();
  // If the identity is refused, submitting again must not create the user again.
  const [created, setCreated] = useState(/** @type {Api.User | null} */ (null));
  /** @type {Submit} */
  const create = async (fields) => {
    const user =
      created ?? (await call('POST users', { body: { tenant, name: fields.name.trim(), role: roleOf(fields) } }));
    /** @type {Principal} */
    const who = { ...user, tenant, kind: 'user' };
    const hasIdentity = Boolean(fields.subject?.trim());
    if (hasIdentity) await addIdentity(who, fields).finally(() => setCreated(user));
    toast(`Added ${user.name}.${hasIdentity ? '' : ' Create their key under Sign-in.'}`);
    openDialog(html`<${DetailsDialog} who=${who} first=${user.role === 'manager' ? 'Sign-in' : 'Access'} />`);
  };
  return html`
    <${Dialog}
      title=${html`Add a user to <${Name} text=${tenant} />`}
      submit=${created ? 'Continue' : 'Create user'}
      onSubmit=${create}
    >
      <${Field} label="Name">
        <input name="name" required autofocus autocomplete="off" autocapitalize="off" disabled=${Boolean(created)} />
      <//>
      <${RoleField} disabled=${Boolean(created)} />
      ${issuers.length > 0 && (keyRequirement() ?? html`<${IdentityFields} issuers=${issuers} />`)}
      ${created && html`<${Notice}>The user was created without single sign-on. Correct the subject, or clear it.<//>`}
    <//>
  `;
};

/** @type {(props: { tenant: string }) => View} */
export const AddGroupDialog = ({ tenant }) => {
  /** @type {Submit} */
  const create = async ({ name }) => {
    const group = await call('POST groups', { body: { tenant, name: name.trim() } });
    openDialog(html`<${DetailsDialog} who=${{ ...group, tenant, kind: 'group' }} />`);
  };
  return html`
    <${Dialog} title=${html`Add a group to <${Name} text=${tenant} />`} submit="Create group" onSubmit=${create}>
      <${Field} label="Name"><input name="name" required autofocus autocomplete="off" autocapitalize="off" /><//>
    <//>
  `;
};

/** @type {(props: { who: Principal }) => View} */
export const RoleDialog = ({ who: { tenant, name, role } }) => {
  /** @type {Submit} */
  const change = async (fields) => {
    await call('PUT users/{name}', { params: { name }, query: { tenant }, body: { role: roleOf(fields) } });
    toast(`The user ${name} is now a ${fields.role}.`);
  };
  return html`
    <${Dialog} title=${html`Role of <${Name} text=${name} />`} submit="Change role" onSubmit=${change}>
      <${RoleField} role=${role} />
    <//>
  `;
};

/** @type {(props: { who: Principal }) => View} */
export const DisableDialog = ({ who: { tenant, name } }) => {
  const disable = async () => {
    await call('POST users/{name}/disable', { params: { name }, query: { tenant } });
    toast(`Disabled ${name}.`);
  };
  return html`
    <${Dialog} title=${html`Disable <${Name} text=${name} />`} submit="Disable user" danger onSubmit=${disable}>
      <p>The user's keys, sign-ins and links stop working until you enable the user again.</p>
    <//>
  `;
};

/** @type {(props: { who: Principal }) => View} */
export const EnableDialog = ({ who: { tenant, name } }) => {
  const enable = async () => {
    await call('POST users/{name}/enable', { params: { name }, query: { tenant } });
    toast(`Enabled ${name}.`);
  };
  return html`
    <${Dialog} title=${html`Enable <${Name} text=${name} />`} submit="Enable user" onSubmit=${enable}>
      <p>The user's keys, sign-ins and links work again, unless they have expired.</p>
    <//>
  `;
};

const CONSEQUENCES = {
  user: "The user's keys, single sign-on and permissions stop working immediately. Their files remain. If a rule admits the user, the next sign-in creates a new one; disable the user to prevent that.",
  group: 'Its members remain, but lose the access that this group gave them.',
};

/** @type {(props: { who: Principal }) => View} */
export const DeleteDialog = ({ who: { tenant, kind, name } }) => {
  const remove = async () => {
    await call(`DELETE ${kind}s/{name}`, { params: { name }, query: { tenant } });
    toast(`Deleted ${name}.`);
  };
  return html`
    <${Dialog} title=${html`Delete <${Name} text=${name} />`} submit="Delete ${kind}" danger onSubmit=${remove}>
      <${Irreversible}>${CONSEQUENCES[kind]}<//>
    <//>
  `;
};
