// Loads what the preview shows of a file.

import { ApiError, absoluteUrl, call, send } from './api.js';
import { contentTypeOf } from './content-types.js';

export const TEXT_BYTES_MAX = 256 * 1024;
/** Images up to this size are read directly, because each presigned URL adds audit records. */
const EMBEDDED_BYTES_MAX = 8 * 2 ** 20;
/** A player or PDF viewer requests the URL again for every seek. */
const PLAYER_LIFETIME_S = 4 * 3600;
const IMAGE_LIFETIME_S = 300;
const METADATA_PREFIX = 'x-haystore-meta-';

/**
 * Responses to HEAD have no error body.
 * @type {Record<number, string>}
 */
const STATUS_MESSAGES = {
  403: 'You cannot read this file.',
  404: 'The file does not exist, or you cannot read it.',
  410: 'The share that this file came from has ended.',
};

/** @typedef {Pick<Api.Entry, 'size' | 'content_type' | 'modified' | 'etag'> & { metadata: string[][] }} Details */
/**
 * @typedef {{ kind: 'image' | 'video' | 'audio' | 'pdf', url: string, expiresMs?: number }
 *   | { kind: 'text' | 'table', text: string } | { kind: 'empty' } | { kind: 'other' }} Content
 */

/**
 * Reads a file's current attributes. A listing omits the metadata, and describes a link instead of its target.
 * @param {Api.Entry} entry
 * @param {AbortSignal} signal
 * @returns {Promise<Details>}
 */
export async function loadDetails(entry, signal) {
  const { headers } = await send('HEAD files/{path}', { params: { path: entry.path }, signal }).catch((error) => {
    const message = error instanceof ApiError && STATUS_MESSAGES[error.status];
    throw message ? new ApiError(error.status, error.code, message) : error;
  });
  /** @type {(value: string) => string} The browser reads a header's UTF-8 bytes as Latin-1. */
  const decode = (value) => new TextDecoder().decode(Uint8Array.from(value, (byte) => byte.charCodeAt(0)));
  return {
    size: Number(headers.get('Content-Length') ?? entry.size),
    content_type: headers.get('Content-Type'),
    modified: headers.get('Last-Modified') ?? entry.modified,
    etag: headers.get('ETag'),
    metadata: [...headers]
      .filter(([name]) => name.startsWith(METADATA_PREFIX))
      .map(([name, value]) => [name.slice(METADATA_PREFIX.length), decode(value)]),
  };
}

/**
 * @param {(reader: FileReader) => void} start
 * @returns {Promise<string>}
 */
function readString(start) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result));
    reader.onerror = () => reject(reader.error);
    start(reader);
  });
}

/**
 * Returns the bytes as text, or null if they are binary data. They are UTF-8 unless a byte order mark says otherwise.
 * @param {ArrayBuffer} bytes
 * @returns {Promise<string | null>}
 */
async function decodeText(bytes) {
  const text = await readString((reader) => reader.readAsText(new Blob([bytes]), 'utf-8'));
  const controls = text.match(/[^\P{Cc}\t\n\r\f]/gu) ?? [];
  // Logs contain escape characters for colours.
  const unusual = controls.filter((character) => character !== '\u001b');
  return unusual.includes('\0') || unusual.length > text.length / 50 ? null : text.replace(/\r\n?/g, '\n');
}

/** @type {(path: string, length: number, signal: AbortSignal) => Promise<ArrayBuffer>} */
export async function readStart(path, length, signal) {
  const headers = { Range: `bytes=0-${length - 1}` };
  return (await send('GET files/{path}', { params: { path }, headers, signal })).arrayBuffer();
}

/**
 * @param {Blob} blob
 * @returns {Promise<string>}
 */
export function dataUrlOf(blob) {
  return readString((reader) => reader.readAsDataURL(blob));
}

/**
 * @param {string} path
 * @param {Details} details
 * @param {AbortSignal} signal
 * @returns {Promise<Content>}
 */
export async function loadContent(path, { size, content_type: declared }, signal) {
  if (size === 0) return { kind: 'empty' };
  const type = contentTypeOf(path, declared);
  const kind = type === 'application/pdf' ? 'pdf' : type.split('/')[0];
  // A browser without a viewer would save the file instead.
  if (kind === 'pdf' && !navigator.pdfViewerEnabled) return { kind: 'other' };
  if (kind === 'image' && size <= EMBEDDED_BYTES_MAX) {
    return { kind, url: await dataUrlOf(new Blob([await readStart(path, EMBEDDED_BYTES_MAX, signal)], { type })) };
  }
  if (kind === 'image' || kind === 'video' || kind === 'audio' || kind === 'pdf') {
    const body = { path, inline: true, expires_in: kind === 'image' ? IMAGE_LIFETIME_S : PLAYER_LIFETIME_S };
    const signed = await call('POST presign', { body, signal });
    return { kind, url: absoluteUrl(signed.url), expiresMs: Date.parse(signed.expires_at) };
  }
  const text = await decodeText(await readStart(path, TEXT_BYTES_MAX, signal));
  // The name counts too, because Windows gives CSV files the type of an Excel workbook.
  const isTable = /\.[ct]sv$/i.test(path) || /\/(csv|tab-separated-values)$/.test(type);
  return text === null ? { kind: 'other' } : { kind: isTable ? 'table' : 'text', text };
}
