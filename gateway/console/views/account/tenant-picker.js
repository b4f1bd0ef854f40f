// The tenant that a view is about. Administrators choose it, and it is kept in the address as `#/VIEW/TENANT`.

import { call } from '../../lib/api.js';
import { visible } from '../../lib/format.js';
import { html, useState, useStore } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { linkTo, replaceAddress, route } from '../../lib/router.js';
import { me } from '../../lib/session.js';

/** Further tenants are reached from the list of tenants. */
const OPTIONS_MAX = 1000;

/**
 * Returns the tenant's name, and a picker if the caller is an administrator.
 * @param {[string, string][]} [extra] Values and labels of options that precede the tenants. The first is the default.
 * @returns {[string, View]}
 */
export function useTenant(extra = []) {
  const current = useStore(route);
  const [choice, setChoice] = useState(/** @type {{ route?: object, name?: string }} */ ({}));
  const { administrator, tenant_name: own } = me();
  const { data } = useQuery(
    async (signal) => (administrator ? call('GET tenants', { query: { limit: OPTIONS_MAX }, signal }) : undefined),
    [],
  );
  const fallback = extra[0]?.[0] ?? own;
  if (!administrator) return [fallback, null];

  const name = (choice.route === current ? choice.name : current.path.replaceAll('/', '')) || fallback;
  const options = new Map(extra);
  for (const other of [...(data?.tenants.map((tenant) => tenant.name) ?? []), name]) {
    if (!options.has(other)) options.set(other, visible(other));
  }
  /** @type {(event: On<HTMLSelectElement>) => void} */
  const choose = ({ currentTarget: { value } }) => {
    // Navigating would take the keyboard focus from the picker.
    replaceAddress(linkTo(current.view, value));
    setChoice({ route: current, name: value });
  };
  const picker = html`
    <select class="tenant-picker" aria-label="Tenant" value=${name} onChange=${choose}>
      ${[...options].map(([value, text]) => html`<option key=${value} value=${value}>${text}</option>`)}
    </select>
  `;
  return [name, picker];
}
