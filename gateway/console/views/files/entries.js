// What the Files view needs to know about entries and their paths.

import { ApiError, call, send } from '../../lib/api.js';
import { nameOf, pathOf } from '../../lib/paths.js';

const NAME_BYTES_MAX = 255;
const NAME_TAKEN_CODES = ['already_exists', 'directory_not_empty', 'is_directory'];

/** @type {[RegExp, import('../../components/basics.js').IconName][]} */
const FILE_ICONS = [
  [/^image\//, 'file-image'],
  [/^video\//, 'file-play'],
  [/^audio\//, 'file-music'],
  [/\.(zip|tar|gz|tgz|bz2|xz|zst|7z|rar)$/, 'file-archive'],
  [/\.(csv|tsv|xlsx?|ods|parquet)$/, 'file-spreadsheet'],
  [/\.(json|ya?ml|toml|xml|html?|css|js|ts|py|rs|go|sh|sql)$/, 'file-code'],
  [/^text\/|\.(txt|md|log|pdf|docx?|odt)$/, 'file-text'],
];

/**
 * Whether an entry opens as a folder. A link whose destination is hidden from the caller counts as a file.
 * @param {Api.Entry} entry
 * @returns {boolean}
 */
export const isFolder = ({ type, target }) => (type === 'symlink' ? Boolean(target?.endsWith('/')) : type !== 'file');

/**
 * Returns the path of an entry's contents. Links and mounts are listed without a final slash.
 * @param {Api.Entry} entry
 * @returns {string}
 */
export const contentPath = (entry) => pathOf(entry) + (entry.type !== 'directory' && isFolder(entry) ? '/' : '');

/**
 * @param {Api.Entry} entry
 * @returns {import('../../components/basics.js').IconName}
 */
export function iconOf(entry) {
  if (entry.type === 'symlink') return isFolder(entry) ? 'folder-symlink' : 'file-symlink';
  if (entry.type === 'mount') return 'folder-sync';
  if (entry.type === 'directory') return 'folder';
  const description = `${entry.content_type} ${entry.name}`.toLowerCase();
  return FILE_ICONS.find(([pattern]) => pattern.test(description))?.[1] ?? 'file';
}

/**
 * Returns the entry at a path, after following a link. `target` is set if a link was followed.
 * @param {string} path
 * @param {AbortSignal} [signal]
 * @returns {Promise<Api.Entry>}
 */
export async function stat(path, signal) {
  const { headers } = await send('HEAD files/{path}', { params: { path }, signal });
  const target = headers.get('x-haystore-link');
  return {
    id: null,
    name: nameOf(path),
    path: path.slice(1),
    type: headers.get('x-haystore-type') === 'directory' ? 'directory' : 'file',
    size: Number(headers.get('content-length')),
    etag: headers.get('etag'),
    modified: headers.get('last-modified') ?? '',
    content_type: headers.get('content-type'),
    target: target && decodeURIComponent(target),
  };
}

/**
 * Whether a request failed because its path does not exist or the caller may not see it.
 * @type {(error: unknown) => boolean}
 */
export const isHidden = (error) => error instanceof ApiError && [403, 404, 410].includes(error.status);

/** @type {(text: string) => boolean} */
export const canBeInName = (text) => !text.includes('/') && new TextEncoder().encode(text).length <= NAME_BYTES_MAX;

/**
 * Returns the path of a new entry, or throws if the name is invalid.
 * @param {string} folder
 * @param {string} name
 * @returns {string}
 */
export function joinPath(folder, name) {
  if (!name) throw new Error('Enter a name.');
  if (name.includes('/')) throw new Error('A name cannot contain a slash.');
  if (new TextEncoder().encode(name).length > NAME_BYTES_MAX) {
    throw new Error(`A name can have at most ${NAME_BYTES_MAX} bytes.`);
  }
  if (folder === '/' && name.startsWith('tenant:')) throw new Error('A top-level name cannot start with "tenant:".');
  return folder + name;
}

/**
 * Creates a file or folder, and fails if the name is taken.
 * @param {string} path
 * @param {import('../../lib/api.js').Options} [options]
 * @returns {Promise<void>}
 */
export async function create(path, { headers, signal } = {}) {
  try {
    await send('PUT files/{path}', { params: { path }, headers: { ...headers, 'If-None-Match': '*' }, signal });
  } catch (error) {
    if (!(error instanceof ApiError && ['precondition_failed', 'already_exists', 'is_directory'].includes(error.code)))
      throw error;
    throw new Error(`"${nameOf(path)}" already exists in that folder.`, { cause: error });
  }
}

/**
 * Renames or moves an entry, and fails if the name is taken.
 * @param {string} from
 * @param {string} to
 * @returns {Promise<void>}
 */
export async function rename(from, to) {
  if (to === from) return;
  if (from.endsWith('/') && to.startsWith(from)) throw new Error('A folder cannot be moved into itself.');
  try {
    await call('POST rename', { body: { from, to } });
  } catch (error) {
    if (!(error instanceof ApiError && NAME_TAKEN_CODES.includes(error.code))) throw error;
    throw new Error(`"${nameOf(to)}" already exists in that folder.`, { cause: error });
  }
}
