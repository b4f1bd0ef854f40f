// The public links that the caller may revoke.

import { Name } from '../components/basics.js';
import { Card, Page } from '../components/layout.js';
import { Empty } from '../components/states.js';
import { pagedTable } from '../components/table.js';
import { capitalize, formatTime } from '../lib/format.js';
import { html } from '../lib/preact.js';
import { linkTo } from '../lib/router.js';
import { managesTenant, me } from '../lib/session.js';
import { useTenant } from './account/tenant-picker.js';
import { IconLabel } from './share/parts.js';
import {
  ResumeLink,
  RevokeLink,
  bindingBadge,
  creatorOf,
  linkState,
  passwordBadge,
  suspendedNotice,
  useLinks,
} from './share/public-link.js';

/** @type {() => View} */
export const PublicLinks = () => {
  const [tenant, picker] = useTenant();
  const root = tenant === me().tenant_name ? undefined : `/tenant:${tenant}/`;
  /** @type {(link: Api.PublicLink) => View} */
  const pathCell = (link) => {
    const path = `/${link.path}`;
    return html`
      <${IconLabel}
        icon=${path.endsWith('/') ? 'folder' : 'file'}
        text=${root && path.startsWith(root) ? path.slice(root.length - 1) : path}
        href=${link.state === 'active' && link.method === 'download' ? linkTo('files', path) : undefined}
      />
      ${link.label && html`<small class="link-label"><${Name} text=${link.label} /></small>`}
    `;
  };
  const pages = useLinks(root);
  const notice = suspendedNotice(pages.data);
  const list = pagedTable(pages, {
    label: 'Public links',
    key: (link) => link.id,
    columns: [
      { title: 'Path', cell: pathCell },
      {
        title: 'Allows',
        width: '7rem',
        cell: (link) =>
          html`<div>${capitalize(link.method)}</div>
            ${passwordBadge(link)}`,
      },
      {
        title: 'Created by',
        width: '10rem',
        optional: true,
        cell: (link) => html`<${Name} text=${creatorOf(link)} />`,
      },
      { title: 'State', width: '10rem', cell: (link) => html`${linkState(link)} ${bindingBadge(link)}` },
      { title: 'Expires', width: '11rem', cell: (link) => formatTime(link.expires_at) },
      {
        title: 'Actions',
        width: notice ? '12rem' : '6.5rem',
        kind: 'actions',
        cell: (link) =>
          html`<${ResumeLink} link=${link} listedAt=${root} /> <${RevokeLink} link=${link} listedAt=${root} />`,
      },
    ],
    empty: html`<${Empty} icon="link" title="No public links">Choose Share on a file or folder, then Public link.<//>`,
  });
  const description = `${managesTenant() ? 'The tenant’s' : 'Your'} links that work without an account, newest first.`;
  return html`<${Page} title="Public links" description=${description} actions=${picker}
    >${notice}<${Card} flush>${list}<//><//
  >`;
};
