// How a user signs in: with a key, or with an identity at an OpenID Connect issuer.

import { Button, Field, Name } from '../../components/basics.js';
import { Dialog, openDialog } from '../../components/dialog.js';
import { loaded } from '../../components/states.js';
import { call } from '../../lib/api.js';
import { visible } from '../../lib/format.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { RevokeKeyDialog } from '../account/change-key.js';
import { CreateKeyDialog } from '../account/create-key.js';
import { AccessRow, InlineForm, Options, hasPassed } from '../share/parts.js';
import { ALL, keyRequirement } from './principals.js';

/** @typedef {import('./principals.js').Principal} Principal */

/**
 * Loads the issuers. That of the sign-in page comes first.
 * @type {() => import('../../lib/query.js').Query<string[]>}
 */
export const useIssuers = () =>
  useQuery(async (signal) => {
    const [endpoints, { issuer }] = await Promise.all([call('GET endpoints', { signal }), call('GET sso', { signal })]);
    return endpoints.oidc_issuers.sort((a, b) => Number(b === issuer) - Number(a === issuer));
  }, []);

/** @type {(props: { issuers: string[], required?: boolean }) => View} */
export const IdentityFields = ({ issuers, required }) => {
  const hint =
    "The person's ID at the provider, which is rarely their name or email. They are shown it when they try to sign in.";
  return html`
    ${
      issuers.length === 1
        ? html`<input type="hidden" name="issuer" value=${issuers[0]} />`
        : html`<${Field} label="Provider">
            <select name="issuer">
              <${Options} options=${issuers.map((issuer) => [issuer, issuer])} />
            </select>
          <//>`
    }
    <${Field} label="Single sign-on subject" hint=${hint}>
      <input
        name="subject"
        required=${required}
        placeholder=${required ? '' : 'Optional'}
        autocomplete="off"
        autocapitalize="off"
      />
    <//>
  `;
};

/**
 * Adds the identity that `IdentityFields` describe.
 * @type {(who: Principal, fields: Record<string, string>) => Promise<unknown>}
 */
export const addIdentity = ({ tenant, name }, { issuer, subject }) =>
  call('POST users/{name}/identities', {
    params: { name },
    query: { tenant },
    body: { issuer, subject: subject.trim() },
  });

/** @type {(props: { who: Principal, identity: Api.Identity }) => View} */
const RemoveIdentityDialog = ({ who: { tenant, name }, identity: { issuer, subject } }) => {
  const remove = () => call('DELETE users/{name}/identities', { params: { name }, query: { tenant, issuer, subject } });
  return html`
    <${Dialog} title="Remove this identity" submit="Remove identity" danger onSubmit=${remove}>
      <p><${Name} text="${name} can no longer sign in as ${subject}, and its sessions end immediately." wrap /></p>
    <//>
  `;
};

/** @type {(props: { who: Principal }) => View} */
export const CredentialsTab = ({ who }) => {
  const { tenant, name } = who;
  const issuers = useIssuers();
  const query = useQuery(
    (signal) =>
      Promise.all([
        call('GET keys', { query: { tenant, limit: ALL }, signal }),
        call('GET users/{name}/identities', { params: { name }, query: { tenant }, signal }),
      ]),
    [who],
  );
  /** @type {(key: Api.Key) => View} */
  const keyRow = (key) => {
    const revoke = () => openDialog(html`<${RevokeKeyDialog} tenant=${tenant} item=${key} />`);
    const access = key.access === 'read' ? 'Read-only' : 'Read and write';
    const details = [access, hasPassed(key.expires_at) && 'Expired', Boolean(key.disabled) && 'Disabled'];
    return html`<${AccessRow} key=${key.name} icon="key-round" name=${key.name} details=${details}>
      <${Button} small label="Revoke ${visible(key.name)}" onClick=${revoke}>Revoke<//>
    <//>`;
  };
  /** @type {(identity: Api.Identity) => View} */
  const identityRow = (identity) => {
    const remove = () => openDialog(html`<${RemoveIdentityDialog} who=${who} identity=${identity} />`);
    return html`<${AccessRow} icon="shield" name=${identity.subject} details=${[identity.issuer]}>
      <${Button} small label="Remove ${visible(identity.subject)}" onClick=${remove}>Remove<//>
    <//>`;
  };
  /** @type {(fields: Record<string, string>, form: HTMLFormElement) => Promise<void>} */
  const add = (fields, form) => addIdentity(who, fields).then(() => form.reset());
  const form = loaded(issuers, (names) =>
    names.length > 0
      ? (keyRequirement() ??
        html`<${InlineForm} submit="Add identity" onSubmit=${add}><${IdentityFields} issuers=${names} required /><//>`)
      : html`<small>Not set up. An administrator can start the gateways with <code>--sso-issuer</code>.</small>`,
  );
  const createKey = () => openDialog(html`<${CreateKeyDialog} tenant=${tenant} who=${who} />`);
  return loaded(
    query,
    ([{ keys }, { identities }]) => html`
      <section>
        <div class="line spread">
          <div>
            <h3>Keys</h3>
            <small>For the console, the command line and S3.</small>
          </div>
          <${Button} small icon="plus" onClick=${createKey}>Create key<//>
        </div>
        <ul class="access-list">
          ${keys.filter(({ user }) => user === name).map(keyRow)}
        </ul>
      </section>
      <section class="share-section stack tight">
        <h3>Single sign-on</h3>
        <ul class="access-list">
          ${identities.map(identityRow)}
        </ul>
        ${form}
      </section>
    `,
  );
};
