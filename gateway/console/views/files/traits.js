// The marks and actions of buckets, shared entries and versioned files.

import { Badge, Button, Notice } from '../../components/basics.js';
import { openDialog } from '../../components/dialog.js';
import { nameOf, pathOf } from '../../lib/paths.js';
import { html } from '../../lib/preact.js';
import { useQuery } from '../../lib/query.js';
import { NAME_LOSES_VERSION } from '../../lib/recovery.js';
import { loadTraits } from '../../lib/traits.js';
import { BucketSettings } from '../bucket/settings.js';
import { DeletedFiles, Versions } from './versions.js';

/** @typedef {import('../../lib/traits.js').Traits} Traits */
/** @typedef {(path: string) => Traits | undefined} TraitsOf */

/**
 * Loads the traits of a path and of entries below it. The page works without them.
 * @param {string} path
 * @param {{ target?: string } | undefined} access Set once the path is known to be readable.
 * @param {Api.Entry[]} [entries]
 * @returns {TraitsOf}
 */
export function useTraits(path, access, entries = []) {
  const stored = access && (access.target ?? path);
  const below = entries
    .filter((entry) => ['file', 'directory'].includes(entry.type) && pathOf(entry).startsWith(path))
    .map((entry) => pathOf(entry).slice(path.length));
  // A query of its own, so that the page's buttons stay while its entries change.
  const own = useQuery(async (signal) => (stored ? loadTraits(stored, [], signal) : []), [stored]);
  const rest = useQuery(
    async (signal) => (stored && below.length > 0 ? loadTraits(stored, below, signal) : []),
    [stored, below.join('\0')],
  );
  return (wanted) =>
    (wanted === path ? own : rest).data?.find((traits) => traits.path === stored + wanted.slice(path.length));
}

/** @type {(traits?: Traits) => View} */
export const traitBadges = (traits) => [
  traits?.bucket && html`<${Badge}>Bucket<//>`,
  traits?.shared && html`<${Badge} tone="info">Shared<//>`,
];

/**
 * @param {Traits | undefined} traits
 * @param {boolean} canWrite
 * @returns {{ text: string, icon: string, run: () => void }[]}
 */
export function bucketItems(traits, canWrite) {
  if (!traits) return [];
  const [text, dialog] = traits.path.endsWith('/') ? ['Deleted files', DeletedFiles] : ['Versions', Versions];
  const history = () => openDialog(html`<${dialog} path=${traits.path} canWrite=${canWrite} />`);
  const settings = () => openDialog(html`<${BucketSettings} bucket=${nameOf(traits.path)} />`);
  return [
    ...(traits.may_read_versions ? [{ text, icon: 'clock', run: history }] : []),
    ...(traits.may_read_settings ? [{ text: 'Bucket settings', icon: 'wrench', run: settings }] : []),
  ];
}

/** @type {(traits: Traits | undefined, canWrite: boolean) => View} */
export const bucketButtons = (traits, canWrite) =>
  bucketItems(traits, canWrite).map(
    ({ text, icon, run }) => html`<${Button} key=${text} icon=${icon} onClick=${run}>${text}<//>`,
  );

/**
 * An upload to a free name has no dialog that could say this.
 * @type {(traits?: Traits) => View}
 */
export const suspensionNotice = (traits) =>
  traits?.versioning === 'suspended' &&
  traits.trash_replaced_s === 0 &&
  html`<${Notice} tone="warn">${NAME_LOSES_VERSION}<//>`;
