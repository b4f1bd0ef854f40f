// Who sent a request or made a change.

import { capitalize } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { me } from '../lib/session.js';
import { Icon, Name } from './basics.js';

/** @type {Record<string, string>} */
const UNNAMED = { principal: 'Another tenant', anonymous: 'Anonymous', lifecycle: 'Lifecycle rule', system: 'System' };

/**
 * `name` is `user:NAME`, `key:NAME`, an ID, `link of` any of these, or `anonymous`.
 * @type {(props: { name: string, tenant?: string | null, wrap?: boolean }) => View}
 */
export const Actor = ({ name, tenant, wrap }) => {
  const text = name.replace(/^(link of )?(user:|key:)?/, '') + (tenant ? ` (${tenant})` : '');
  /** @type {(icon: import('./basics.js').IconName, shown: string, kind?: string) => View} */
  const line = (icon, shown, kind) =>
    html`<span class="line actor">
      <${Icon} name=${icon} />${kind && html`<span class="visually-hidden">${kind}</span>`}
      <${Name} text=${shown} wrap=${wrap} />
    </span>`;
  // Anyone may hold a link, so its use must not look like its creator's.
  if (name.startsWith('link of ')) return line('link', `Link of ${text}`);
  if (name === 'anonymous') return line('globe', capitalize(text));
  return name.startsWith('user:') ? line('user', text, 'User') : line('key-round', text, 'Key');
};

/**
 * The actor of a history entry or a trash item. Earlier releases recorded none.
 * @type {(actor?: Api.ChangeActor | null) => View}
 */
export function changedBy(actor) {
  if (!actor) return html`<span class="muted">Unknown</span>`;
  const { type, name, tenant } = actor;
  const other = tenant === me().tenant_name ? null : tenant;
  if (name) return html`<${Actor} name=${name} tenant=${other} />`;
  if (other) return html`<${Name} text=${`Tenant ${other}`} />`;
  return html`<span class="muted">${tenant ? 'Name unavailable' : (UNNAMED[type] ?? type)}</span>`;
}
