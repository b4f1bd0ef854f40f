// Creating, listing and revoking public links, which work without an account.

import { Badge, Button, Field, Notice } from '../../components/basics.js';
import { CopyField } from '../../components/copy-field.js';
import { loaded } from '../../components/states.js';
import { Pager } from '../../components/table.js';
import { absoluteUrl, call } from '../../lib/api.js';
import { enteredName } from '../../lib/entered.js';
import { capitalize, formatTime, plural, visible } from '../../lib/format.js';
import { html, useState } from '../../lib/preact.js';
import { usePages, useQuery } from '../../lib/query.js';
import { managesTenant, me } from '../../lib/session.js';
import { canChangeAs } from '../files/access.js';
import { AccessRow, ActionButton, InlineForm, Options, canWrite, withoutKind } from './parts.js';

const HOUR_S = 3600;
const DAY_S = 24 * HOUR_S;
const LIFETIMES_S = [HOUR_S, DAY_S, 7 * DAY_S, 30 * DAY_S];
const DEFAULT_LIFETIME_S = 7 * DAY_S;
/** The limit of a tenant without a link policy. */
const LIFETIME_S_MAX = 365 * DAY_S;
/** @type {[string, number][]} */
const UNITS_S = [
  ['year', 365 * DAY_S],
  ['day', DAY_S],
  ['hour', HOUR_S],
  ['minute', 60],
];
const STATES = {
  active: 'Active',
  no_access: 'No longer allowed',
  missing: 'Moved or deleted',
  suspended: 'Suspended',
};

/**
 * Loads the links at, below and above a path, or else all that concern the caller.
 * @type {(path?: string) => import('../../lib/query.js').Pages<Api.PublicLink>}
 */
export const useLinks = (path) =>
  usePages(
    async (/** @type {string | undefined} */ after, signal) => {
      const { links, next } = await call('GET public-links', { query: { path, after }, signal });
      return { items: links, next };
    },
    [path],
  );

/** @type {(link: { creator: Api.ChangeActor }) => string} */
export function creatorOf({ creator: { name, tenant } }) {
  if (name) return name.startsWith('key:') ? `Key ${withoutKind(name)}` : withoutKind(name);
  if (tenant === me().tenant_name) return 'Deleted user or key';
  return tenant ? `Tenant ${tenant}` : 'Another tenant';
}

/** @type {(link: Api.PublicLink) => View} */
export const linkState = ({ state }) =>
  html`<${Badge} tone=${state === 'active' ? 'good' : undefined}>${STATES[state]}<//>`;

/** @type {(link: Api.PublicLink) => View} */
export const passwordBadge = ({ password }) => password && html`<${Badge} tone="info">Password<//>`;

/** @type {(link: Api.PublicLink) => View} */
export const bindingBadge = ({ binding }) => binding === 'name' && html`<${Badge}>Follows name<//>`;

/** @type {(links?: Api.PublicLink[]) => View} */
export const suspendedNotice = (links) =>
  links?.some(({ state }) => state === 'suspended') &&
  html`<${Notice} tone="warn"
    >A suspended link may be older than the file or folder at its path. Resume it if its recipients may have that.<//
  >`;

/** @type {(link: Api.PublicLink) => boolean} */
const canChange = ({ creator }) => canWrite() || creator.principal === me().principal;

/** @type {(link: Api.PublicLink) => string} */
const describeLink = ({ path, label }) => visible(`the link to /${path}${label && ` (${label})`}`);

/**
 * `listedAt` is the path that was given to `useLinks`.
 * @type {(props: { link: Api.PublicLink, listedAt?: string }) => View}
 */
export const ResumeLink = ({ link, listedAt }) => {
  if (link.state !== 'suspended' || !canChange(link)) return null;
  return html`<${ActionButton}
    label="Resume ${describeLink(link)}"
    run=${() => call('POST public-links/{id}/resume', { params: { id: link.id }, query: { path: listedAt } })}
    success="Link resumed."
    >Resume<//
  >`;
};

/**
 * `listedAt` is the path that was given to `useLinks`.
 * @type {(props: { link: Api.PublicLink, listedAt?: string, onRevoked?: () => void }) => View}
 */
export const RevokeLink = ({ link, listedAt, onRevoked }) => {
  if (!canChange(link)) return null;
  return html`<${ActionButton}
    label="Revoke ${describeLink(link)}"
    run=${() =>
      call('DELETE public-links/{id}', { params: { id: link.id }, query: { path: listedAt } }).then(onRevoked)}
    success="Link revoked."
    >Revoke<//
  >`;
};

/** @type {(seconds: number) => [number, string]} */
function lifetimeOption(seconds) {
  const [unit, unitS] = UNITS_S.find(([, size]) => seconds % size === 0) ?? ['second', 1];
  return [seconds, `In ${plural(seconds / unitS, unit)}`];
}

/** @type {(creators: string) => string} */
function refusalOf(creators) {
  if (creators === 'nobody') return 'The organisation has turned off public links. A manager can turn them on.';
  if (creators === 'default') {
    return 'Public links need editor access in your own organisation, and owner access in another. Ask an owner for a link.';
  }
  return `Only ${creators} can create public links here. Ask one of them for a link.`;
}

/** @type {(props: { path: string, onCreated: (link: Api.CreatedPublicLink) => void }) => View} */
const LinkForm = ({ path, onCreated }) => {
  // The form also works without the policy, because the server enforces it.
  const { data: policy } = useQuery((signal) => call('GET public-link-policy', { query: { path }, signal }), [path]);
  const { data: isEditor = canWrite() } = useQuery((signal) => canChangeAs('editor', path, signal), [path]);
  const [method, setMethod] = useState(/** @type {Api.PresignMethod} */ ('download'));
  const [chosenS, setChosenS] = useState(DEFAULT_LIFETIME_S);
  if (policy && !policy.may_create) return html`<${Notice}>${refusalOf(policy.creators)}<//>`;
  const longestS = policy?.max_lifetime ?? LIFETIME_S_MAX;
  const lifetimes = [...LIFETIMES_S.filter((seconds) => seconds < longestS), longestS];
  const lifetimeS = lifetimes.findLast((seconds) => seconds <= chosenS) ?? lifetimes[0];
  const isFolder = path.endsWith('/');
  /** @type {(fields: import('./parts.js').Fields) => Promise<void>} */
  const create = async ({ file = '', label, password, follow }) => {
    const body = {
      path: path + (await enteredName(file, path)),
      method,
      label: label.trim(),
      expires_in: lifetimeS,
      password: password || undefined,
    };
    onCreated(await call('POST public-links', { body, query: { follow_name: follow } }));
  };
  const methods = [
    ['download', isFolder ? 'View and download the files' : 'View and download the file'],
    ...(isEditor ? [['upload', isFolder ? 'Upload files' : 'Replace the file']] : []),
  ];
  /** @type {(event: On<HTMLSelectElement>) => void} */
  const chooseMethod = ({ currentTarget }) => setMethod(currentTarget.value === 'upload' ? 'upload' : 'download');
  /** @type {(event: On<HTMLSelectElement>) => void} */
  const chooseLifetime = ({ currentTarget }) => setChosenS(Number(currentTarget.value));
  return html`
    <${InlineForm} submit="Create link" hint="The link works only while you have access." onSubmit=${create}>
      <div class="columns">
        <${Field} label="Visitors can">
          <select autofocus value=${method} onChange=${chooseMethod}>
            <${Options} options=${methods} />
          </select>
        <//>
        <${Field} label="Expires" hint=${longestS < LIFETIME_S_MAX && 'The organisation limits how long links last.'}>
          <select value=${lifetimeS} onChange=${chooseLifetime}>
            <${Options} options=${lifetimes.map(lifetimeOption)} />
          </select>
        <//>
      </div>
      ${
        method === 'upload' &&
        isFolder &&
        html` <${Field}
          label="File name"
          hint="Without a name, visitors add any number of files and replace none. With one, such as scan.pdf, each upload replaces that file."
        >
          <input name="file" placeholder="Optional" autocapitalize="off" />
        <//>`
      }
      <div class="columns">
        <${Field} label="Label" hint="Visitors see this as the title.">
          <input name="label" maxlength="100" placeholder="Optional" />
        <//>
        <${Field} label="Password" hint="Send it separately. It is not shown again.">
          <input name="password" type="password" autocomplete="new-password" placeholder="Optional" />
        <//>
      </div>
      <div>
        <label class="line"><input type="checkbox" name="follow" value="true" />Follow the name</label>
        <small
          >The link passes to any ${isFolder ? 'folder' : 'file'} that later takes this name. Without this option,
          deleting or moving ends it.</small
        >
      </div>
    <//>
  `;
};

/** @type {(props: { path: string }) => View} */
export const LinkTab = ({ path }) => {
  const [created, setCreated] = useState(/** @type {Api.CreatedPublicLink | null} */ (null));
  const pages = useLinks(path);

  /** @type {(link: Api.PublicLink) => View} */
  const row = (link) => {
    const details = [
      link.label !== '' && capitalize(link.method),
      `/${link.path}` !== path && `/${link.path}`,
      creatorOf(link),
      `Expires ${formatTime(link.expires_at)}`,
    ];
    const name = link.label || `${capitalize(link.method)} link`;
    return html`
      <${AccessRow} key=${link.id} icon=${link.method} name=${name} details=${details}>
        ${passwordBadge(link)} ${bindingBadge(link)} ${link.state !== 'active' && linkState(link)}
        <${ResumeLink} link=${link} listedAt=${path} />
        <${RevokeLink} link=${link} listedAt=${path} onRevoked=${() => link.id === created?.id && setCreated(null)} />
      <//>
    `;
  };
  const result =
    created &&
    html`
      <${Notice} tone="good">Copy the link now. It is not shown again.<//>
      <${CopyField} label="Link address" value=${absoluteUrl(created.url)} autofocus />
      <div class="share-submit">
        <small>It works until ${formatTime(created.expires_at)}, even if you sign out.</small>
        <${Button} onClick=${() => setCreated(null)}>Create another<//>
      </div>
    `;
  return html`
    ${result ?? html`<${LinkForm} path=${path} onCreated=${setCreated} />`}
    <section class="share-section">
      <h3>${managesTenant() ? 'Existing links' : 'Your links'}</h3>
      ${suspendedNotice(pages.data)}
      ${loaded(pages, (links) =>
        links.length > 0
          ? html`<ul class="access-list">
              ${links.map(row)}
            </ul>`
          : html`<p class="muted">None.</p>`,
      )}
      <${Pager} pages=${pages} />
    </section>
  `;
};
