// The frame around the views: navigation, the signed-in identity and the connection banner.

import { Button, Icon, Name, Notice } from './components/basics.js';
import { Empty, Failure } from './components/states.js';
import { call, isConnected, messageOf, signOut } from './lib/api.js';
import { html, useEffect, useErrorBoundary, useRef, useState, useStore } from './lib/preact.js';
import { linkTo, route } from './lib/router.js';
import { managesTenant, me, session } from './lib/session.js';
import { theme, toggleTheme } from './lib/theme.js';
import { Activity } from './views/activity.js';
import { Audit } from './views/audit.js';
import { Files } from './views/files.js';
import { Jobs } from './views/jobs.js';
import { Keys } from './views/keys.js';
import { Lost } from './views/lost.js';
import { Overview } from './views/overview.js';
import { People } from './views/people.js';
import { PublicLinks } from './views/public-links.js';
import { Servers } from './views/servers.js';
import { SharedByMe } from './views/shared-by-me.js';
import { SharedWithMe } from './views/shared-with-me.js';
import { Snapshots } from './views/snapshots.js';
import { Tenants } from './views/tenants.js';
import { Tiers } from './views/tiers.js';
import { Trash } from './views/trash.js';
import { UploadPanel } from './views/upload-panel.js';
import { Usage } from './views/usage.js';

/** How often the token and the connection are checked. */
const HEARTBEAT_MS = 3000;

const always = () => true;
const isAdministrator = () => me().administrator;
const managesKeys = () => (me().administrator || me().manager) && me().access !== 'read';

/** The views, in the order of the navigation. The server checks access again. */
const VIEWS = [
  { id: 'overview', group: 'Cluster', title: 'Overview', icon: 'gauge', view: Overview, isShown: isAdministrator },
  { id: 'servers', group: 'Cluster', title: 'Servers', icon: 'server', view: Servers, isShown: isAdministrator },
  { id: 'tiers', group: 'Cluster', title: 'Tiers', icon: 'layers', view: Tiers, isShown: isAdministrator },
  { id: 'jobs', group: 'Cluster', title: 'Jobs', icon: 'list-checks', view: Jobs, isShown: isAdministrator },
  { id: 'tenants', group: 'Cluster', title: 'Tenants', icon: 'building', view: Tenants, isShown: isAdministrator },
  { id: 'files', group: 'Storage', title: 'Files', icon: 'folder', view: Files, isShown: always },
  { id: 'shared', group: 'Storage', title: 'Shared with me', icon: 'inbox', view: SharedWithMe, isShown: always },
  { id: 'sharing', group: 'Storage', title: 'Shared by me', icon: 'share-2', view: SharedByMe, isShown: managesTenant },
  { id: 'links', group: 'Storage', title: 'Public links', icon: 'link', view: PublicLinks, isShown: always },
  { id: 'snapshots', group: 'Storage', title: 'Snapshots', icon: 'archive', view: Snapshots, isShown: always },
  { id: 'trash', group: 'Storage', title: 'Trash', icon: 'trash', view: Trash, isShown: always },
  { id: 'lost', group: 'Storage', title: 'Lost files', icon: 'ban', view: Lost, isShown: managesTenant },
  { id: 'usage', group: 'Account', title: 'Usage', icon: 'chart-area', view: Usage, isShown: managesTenant },
  { id: 'activity', group: 'Account', title: 'Activity', icon: 'flame', view: Activity, isShown: managesTenant },
  { id: 'people', group: 'Account', title: 'People', icon: 'users', view: People, isShown: managesKeys },
  { id: 'keys', group: 'Account', title: 'Access keys', icon: 'key-round', view: Keys, isShown: managesKeys },
  { id: 'audit', group: 'Account', title: 'Audit log', icon: 'scroll-text', view: Audit, isShown: managesTenant },
];

/** @type {() => () => void} */
function startHeartbeat() {
  const controller = new AbortController();
  const beat = async () => {
    // `call` itself reacts to a lost connection and to a rejected token.
    if (!document.hidden) await call('GET whoami', { signal: controller.signal }).catch(() => {});
    if (!controller.signal.aborted) timer = setTimeout(beat, HEARTBEAT_MS);
  };
  let timer = setTimeout(beat, HEARTBEAT_MS);
  return () => {
    controller.abort();
    clearTimeout(timer);
  };
}

/**
 * Keeps a fault in one view from breaking the navigation.
 * @type {(props: { children: View }) => View}
 */
const Boundary = ({ children }) => {
  const [error] = useErrorBoundary();
  useEffect(() => void (error && reportError(error)), [error]);
  return error ? html`<${Failure} error=${error} />` : children;
};

/** @type {() => View} */
const Brand = () => html`<a class="brand" href="#/"><img src="console/logo.svg" alt="" />Haystore</a>`;

/** @type {() => void} */
function leave() {
  signOut();
  // The next user starts at their own home view.
  location.replace('#/');
}

/** @type {() => View} */
const Account = () => {
  const { tenant_name: tenant, user, administrator, manager, access } = me();
  const role = administrator ? 'Administrator' : user === null ? 'Tenant key' : manager ? 'Manager' : 'User';
  const isDark = useStore(theme) === 'dark';
  const themeLabel = isDark ? 'Use the light theme' : 'Use the dark theme';
  return html`
    <div class="account">
      <div>
        <strong><${Name} text=${user === null ? tenant : `${user} (${tenant})`} /></strong>
        <small>${role}${access === 'read' && ', read-only'}</small>
      </div>
      <${Button} kind="quiet" small icon=${isDark ? 'sun' : 'moon'} label=${themeLabel} onClick=${toggleTheme} />
      <${Button} kind="quiet" small icon="log-out" label="Sign out" onClick=${leave} />
    </div>
  `;
};

/** @type {() => View} */
export const Shell = () => {
  const { view, path } = useStore(route);
  const connected = useStore(isConnected);
  const [isMenuOpen, setMenuOpen] = useState(false);
  const main = useRef(/** @type {HTMLElement | null} */ (null));
  const views = VIEWS.filter(({ isShown }) => isShown());
  const warning = session.value?.warning;
  const home = isAdministrator() ? 'overview' : 'files';
  const current = views.find(({ id }) => id === (view || home));

  useEffect(startHeartbeat, []);
  useEffect(() => {
    document.title = `${current?.title ?? 'Not found'} · Haystore`;
    // Keyboard and screen reader users continue at the new content.
    main.current?.focus({ preventScroll: true });
    scrollTo(0, 0);
    setMenuOpen(false);
  }, [current, path]);

  /** @type {(entry: (typeof VIEWS)[number], index: number) => View} */
  const link = ({ id, group, title, icon }, index) => html`
    ${group !== views[index - 1]?.group && html`<p>${group}</p>`}
    <a href=${linkTo(id)} aria-current=${id === current?.id && 'page'}><${Icon} name=${icon} />${title}</a>
  `;
  const missing = html`<${Empty} icon="circle-exclamation-point" title="No such page"
    >It does not exist, or your key cannot use it.<//
  >`;
  const banner = html`<div class="banner" role="alert">
    <${Icon} name="wifi-off" />The connection to the server is lost. Reconnecting…
  </div>`;
  return html`
    <aside class=${isMenuOpen ? 'sidebar open' : 'sidebar'}>
      <div class="sidebar-top">
        <${Brand} />
        <${Button}
          kind="quiet"
          icon=${isMenuOpen ? 'x' : 'menu'}
          label="Menu"
          aria-expanded=${isMenuOpen}
          onClick=${() => setMenuOpen(!isMenuOpen)}
        />
      </div>
      <nav aria-label="Main" onClick=${() => setMenuOpen(false)}>${views.map(link)}</nav>
      <${Account} />
    </aside>
    <div class="content">
      ${!connected && banner}
      <main ref=${main} tabindex="-1">
        ${warning && html`<${Notice} tone="warn">${messageOf(warning)}<//>`}
        <${Boundary} key=${current?.id}>${current ? html`<${current.view} path=${path} />` : missing}<//>
      </main>
    </div>
    <${UploadPanel} />
  `;
};
