// Creating, listing and revoking shares, which other tenants import with a reference.

import { Badge, Button, Field, Notice } from '../../components/basics.js';
import { CopyField } from '../../components/copy-field.js';
import { loaded } from '../../components/states.js';
import { call } from '../../lib/api.js';
import { formatCount, formatTime, plural, visible } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import {
  AccessRow,
  ActionButton,
  ExpiryField,
  InlineForm,
  Options,
  expiryOf,
  locate,
  splitNames,
  withoutKind,
} from './parts.js';

/** A tenant has at most 10,000 shares, and a page holds 1,000. */
const SHARE_PAGES_MAX = 20;

/** @type {(share: Api.Share) => string} */
export const recipientsOf = (share) =>
  share.allowed_tenants?.map(withoutKind).join(', ') || 'Any tenant with the reference';

/** @type {(props: { share: Api.Share }) => View} */
export const ShareState = ({ share }) => {
  if (share.locked) return html`<${Badge} tone="bad">Locked<//>`;
  if (share.expired) return html`<${Badge}>Expired<//>`;
  if (share.imports >= (share.max_imports ?? Infinity)) return html`<${Badge}>Limit reached<//>`;
  if (share.missing) {
    return html`<${Badge} tone="warn">${share.path.endsWith('/') ? 'Moved or deleted' : 'Changed or gone'}<//>`;
  }
  return html`<${Badge} tone="good">Active<//>`;
};

/** @type {(shares?: Api.Share[]) => View} */
export const missingNotice = (shares) =>
  shares?.some(({ missing }) => missing) &&
  html`<${Notice} tone="warn"
    >A share cannot be imported once its file or folder is renamed, moved or deleted, or its single file has changed.
    Send a new copy instead. Earlier imports are not affected.<//
  >`;

/** @type {(share: Api.Share) => string} */
export const formatImports = ({ imports, max_imports: max }) =>
  max === null ? formatCount(imports) : `${formatCount(imports)} of ${formatCount(max)}`;

/** @type {(props: { share: Api.Share, tenant?: string }) => View} */
export const RevokeShare = ({ share, tenant }) => {
  const effect = share.on_revoke === 'keep' ? 'Imported files stay readable.' : 'Imported files can no longer be read.';
  return html`<${ActionButton}
    label=${visible(`Revoke the share of /${share.path} for ${recipientsOf(share)}`)}
    run=${() => call('DELETE shares/{id}', { params: { id: share.id }, query: { tenant } })}
    success=${`Share revoked. ${effect}`}
    >Revoke<//
  >`;
};

/**
 * Returns the shares of a path and of the folders above it.
 * @param {string} path
 * @param {AbortSignal} signal
 * @returns {Promise<Api.Share[]>}
 */
async function sharesCovering(path, signal) {
  const { tenant, inner } = locate(path);
  /** @type {(shared: string) => boolean} */
  const covers = (shared) => (shared.endsWith('/') ? inner.startsWith(shared) : inner === shared);
  const found = [];
  let after = '';
  for (let n = 0; n < SHARE_PAGES_MAX; n++) {
    const page = await call('GET shares', { query: { tenant, after }, signal });
    found.push(...page.shares.filter((share) => covers(locate(`/${share.path}`).inner)));
    if (!page.next) break;
    after = page.next;
  }
  return found.sort((a, b) => b.created.localeCompare(a.created));
}

/** @type {(props: { path: string, onCreated: (share: Api.MadeShare) => void }) => View} */
const ShareForm = ({ path, onCreated }) => {
  /** @type {(fields: import('./parts.js').Fields) => Promise<void>} */
  const create = async (fields) => {
    const tenants = splitNames(fields.tenants);
    if (fields.tenants && tenants.length === 0) throw new Error('Name a tenant, or clear the field to admit any.');
    /** @type {Api.NewShare} */
    const body = {
      path,
      allowed_tenants: tenants.length > 0 ? tenants : null,
      password: fields.password || null,
      expires_at: expiryOf(fields),
      on_revoke: fields.on_revoke === 'keep' ? 'keep' : 'withdraw',
    };
    onCreated(await call('POST shares', { body }));
  };
  const effects = [
    ['withdraw', 'Unreadable'],
    ['keep', 'Still readable'],
  ];
  return html`
    <${InlineForm} submit="Create reference" hint="Expiry stops new imports only." onSubmit=${create}>
      <${Field}
        label="Recipient tenants"
        hint="Separate names with commas. Check the spelling: a wrong name admits no one."
      >
        <input name="tenants" autocapitalize="off" placeholder="Any tenant with the reference" />
      <//>
      <div class="fields">
        <${Field} label="Password"
          ><input name="password" type="password" autocomplete="new-password" placeholder="None"
        /><//>
        <${ExpiryField} />
        <${Field} label="If revoked, imports are"
          ><select name="on_revoke">
            <${Options} options=${effects} /></select
        ><//>
      </div>
    <//>
  `;
};

/** @type {(props: { path: string }) => View} */
export const ReferenceTab = ({ path }) => {
  const [created, setCreated] = useState(/** @type {Api.MadeShare | null} */ (null));
  const shares = useQuery((signal) => sharesCovering(path, signal), [path]);
  const { tenant, inner } = locate(path);

  /** @type {(share: Api.Share) => View} */
  const row = (share) => {
    const source = locate(`/${share.path}`).inner;
    const details = [
      source !== inner && `Part of ${source}`,
      plural(share.imports, 'import'),
      share.password && 'Password',
      share.on_revoke === 'keep' && 'Imports outlast revocation',
      share.expires_at && !share.expired && `Expires ${formatTime(share.expires_at)}`,
    ];
    return html`
      <${AccessRow}
        key=${share.id}
        icon=${share.allowed_tenants ? 'building' : 'globe'}
        name=${recipientsOf(share)}
        details=${details}
      >
        <${ShareState} share=${share} /><${RevokeShare} share=${share} tenant=${tenant} />
      <//>
    `;
  };
  const result =
    created &&
    html`
      <${Notice} tone="good">Copy the reference now and send it to the recipient. It is not shown again.<//>
      <${CopyField} label="Share reference" value=${created.share_ref} autofocus />
      <div class="share-submit">
        <small>The recipient chooses Import under “Shared with me”.</small>
        <${Button} onClick=${() => setCreated(null)}>Create another<//>
      </div>
    `;
  return html`
    ${result ?? html`<${ShareForm} path=${path} onCreated=${setCreated} />`}
    <section class="share-section">
      <h3>Existing shares</h3>
      ${missingNotice(shares.data)}
      ${loaded(shares, (list) =>
        list.length > 0
          ? html`<ul class="access-list">
              ${list.map(row)}
            </ul>`
          : html`<p class="muted">None yet.</p>`,
      )}
    </section>
  `;
};
