// A tenant's users and groups.

import { Badge, Button } from '../components/basics.js';
import { openDialog } from '../components/dialog.js';
import { Card, Page } from '../components/layout.js';
import { Menu } from '../components/menu.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { call } from '../lib/api.js';
import { capitalize, formatTime, visible } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { usePages } from '../lib/query.js';
import { CreateKeyDialog } from './account/create-key.js';
import { useTenant } from './account/tenant-picker.js';
import {
  AddGroupDialog,
  AddUserDialog,
  DeleteDialog,
  DisableDialog,
  EnableDialog,
  RoleDialog,
} from './people/change.js';
import { DetailsDialog } from './people/details.js';
import { ICONS, isSelf } from './people/principals.js';
import { IconLabel } from './share/parts.js';

/** @typedef {import('./people/principals.js').Principal} Principal */

const PAGE_SIZE = 25;

/** @type {(dialog: unknown, props: object) => () => void} */
const show = (dialog, props) => () => openDialog(html`<${dialog} ...${props} />`);

/** @type {(who: Principal) => View} */
const nameCell = (who) => html`
  <div class="line">
    <button type="button" class="record-link line" onClick=${show(DetailsDialog, { who })}>
      <${IconLabel} icon=${ICONS[who.kind]} text=${who.name} />
    </button>
    ${isSelf(who) && html`<${Badge} tone="info">You<//>`} ${who.disabled && html`<${Badge} tone="warn">Disabled<//>`}
  </div>
`;

/** @type {(who: Principal) => View} */
function actionsCell(who) {
  const isUser = who.kind === 'user';
  // Managers would lock themselves out.
  const isOther = !isSelf(who);
  const items = [
    { text: 'Access', icon: 'folder', run: show(DetailsDialog, { who, first: 'Access' }) },
    isUser && { text: 'Create key', icon: 'key-round', run: show(CreateKeyDialog, { tenant: who.tenant, who }) },
    isUser && isOther && { text: 'Change role', icon: 'shield', run: show(RoleDialog, { who }) },
    isUser && isOther && !who.disabled && { text: 'Disable', icon: 'ban', run: show(DisableDialog, { who }) },
    Boolean(who.disabled) && { text: 'Enable', icon: 'circle-check', run: show(EnableDialog, { who }) },
    isOther && { text: 'Delete', icon: 'trash', danger: true, run: show(DeleteDialog, { who }) },
  ];
  return html`<${Menu} label="Actions for ${visible(who.name)}" items=${items} />`;
}

/** @type {(props: { tenant: string, kind: Principal['kind'], children: View }) => View} */
const List = ({ tenant, kind, children }) => {
  const pages = usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const page = await call(`GET ${kind}s`, { query: { tenant, after, limit: PAGE_SIZE }, signal });
      /** @type {Principal[]} */
      const items = ('users' in page ? page.users : page.groups).map((item) => ({ ...item, tenant, kind }));
      return { items, next: page.next };
    },
    [tenant],
  );
  const label = `${capitalize(kind)}s`;
  const role = { title: 'Role', width: '6rem', cell: (/** @type {Principal} */ who) => capitalize(who.role ?? '') };
  const list = pagedTable(pages, {
    label,
    compact: true,
    key: (who) => who.name,
    empty: html`<${Empty} icon=${ICONS[kind]} title="No ${kind}s">${children}<//>`,
    columns: [
      { title: 'Name', cell: nameCell },
      ...(kind === 'user' ? [role] : []),
      { title: 'Created', kind: 'number', width: '15rem', optional: true, cell: (who) => formatTime(who.created) },
      { title: 'Actions', width: '3.75rem', kind: 'actions', cell: actionsCell },
    ],
  });
  return html`<${Card} flush title=${label}>${list}<//>`;
};

/** @type {() => View} */
export const People = () => {
  const [tenant, picker] = useTenant();
  const actions = html`
    ${picker}
    <div class="row">
      <${Button} icon="users" onClick=${show(AddGroupDialog, { tenant })}>Add group<//>
      <${Button} kind="primary" icon="plus" onClick=${show(AddUserDialog, { tenant })}>Add user<//>
    </div>
  `;
  return html`
    <${Page} title="People" description="Who can sign in, and what they can access." actions=${actions}>
      <${List} tenant=${tenant} kind="user">Add a user for each person, and choose the folders they can access.<//>
      <${List} tenant=${tenant} kind="group">A group gives all of its members the same access.<//>
    <//>
  `;
};
