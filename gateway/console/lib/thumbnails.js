// Thumbnails of photos. The server decodes no images, so the browser reads each original and scales it down.
//
// An image decoder in the gateway would parse untrusted files in a process that serves every tenant.
//
// The grid reads with the token, because each presigned URL costs a metadata command and an audit record. A `Range`
// header holds each read to the listed size, even if the file has grown. The tab keeps the last 1,000 thumbnails in
// memory, by path and ETag, until the user signs out.

import { contentTypeOf } from './content-types.js';
import { dataUrlOf, readStart } from './file-content.js';
import { session } from './session.js';
import { Store } from './store.js';

/** A larger file gets no thumbnail. */
const PHOTO_BYTES_MAX = 16 * 2 ** 20;
/** A small file can declare a huge image, and decoding takes four bytes for each pixel. */
const PHOTO_PIXELS_MAX = 65_000_000;
/** What a page reads before the user has to ask for more. */
const ROUND_BYTES_MAX = 128 * 2 ** 20;
/** This leaves half of a browser's six HTTP/1.1 connections to other requests. */
const READS_MAX = 3;
/** How many thumbnails the tab keeps for later visits. */
const CACHED_MAX = 1000;
/** Nearly every photo states its dimensions within this many bytes. */
const HEADER_BYTES = 256 * 1024;
/** How far outside the window a tile starts to load. */
const LOOKAHEAD_PX = 200;
const SIDE_PX = 360;

/** @type {Map<string, string>} Data URLs, oldest first. */
const cache = new Map();
session.subscribe(() => cache.clear());

/** @type {Promise<unknown>} Photos are decoded one at a time, to bound memory. */
let lastDecoding = Promise.resolve();

/** @type {(entry: Api.Entry) => string} */
export const thumbnailKey = ({ etag, path }) => `${etag} ${path}`;

/**
 * SVG does not count, because its size does not bound the work of drawing it.
 * @type {(entry: Api.Entry) => boolean}
 */
export const isPhoto = ({ type, name, content_type: declared }) =>
  type === 'file' && /^image\/(avif|bmp|gif|jpeg|png|webp)$/.test(contentTypeOf(name, declared));

/**
 * An image that is never drawn has only its header parsed.
 * @type {(blob: Blob) => Promise<number>}
 */
async function countPixels(blob) {
  const src = await dataUrlOf(blob);
  const image = new Image();
  await new Promise((onload, onerror) => Object.assign(image, { onload, onerror, src }));
  return image.naturalWidth * image.naturalHeight;
}

/**
 * Returns the photo's central square as a data URL, or null if it has too many pixels.
 * @type {(entry: Api.Entry, signal: AbortSignal) => Promise<string | null>}
 */
async function createThumbnail({ path, size, content_type: declared }, signal) {
  const type = contentTypeOf(path, declared);
  const blob = new Blob([await readStart(path, size, signal)], { type });
  const pixels = await countPixels(blob.slice(0, HEADER_BYTES, type)).catch(() => countPixels(blob));
  if (pixels > PHOTO_PIXELS_MAX) return null;
  const url = lastDecoding.then(() => (signal.aborted ? null : scaleDown(blob)));
  lastDecoding = url.catch(() => null);
  return url;
}

/** @type {(blob: Blob) => Promise<string | null>} */
async function scaleDown(blob) {
  const canvas = Object.assign(document.createElement('canvas'), { width: SIDE_PX, height: SIDE_PX });
  const context = canvas.getContext('2d');
  if (!context) return null;
  const image = await createImageBitmap(blob);
  const { width, height } = image;
  const side = Math.min(width, height);
  context.imageSmoothingQuality = 'high';
  context.drawImage(image, (width - side) / 2, (height - side) / 2, side, side, 0, 0, SIDE_PX, SIDE_PX);
  image.close();
  return canvas.toDataURL('image/webp');
}

/** @typedef {{ entry: Api.Entry, show: (url: string | null) => void, isNear: boolean }} Tile */

/** Loads the thumbnails of one page of a grid. */
export class ThumbnailLoader {
  /** Whether a thumbnail waits for `resume`. */
  isPaused = new Store(false);
  /** @type {Map<Element, Tile>} The tiles whose read has not started. */
  #waiting = new Map();
  #observer = new IntersectionObserver((changes) => this.#update(changes), { rootMargin: `${LOOKAHEAD_PX}px` });
  #controller = new AbortController();
  #bytesLeft = ROUND_BYTES_MAX;
  #reads = 0;

  /**
   * Calls `show` with the entry's thumbnail, if it can have one, once `element` is near the window.
   * @param {Element} element
   * @param {Api.Entry} entry
   * @param {Tile['show']} show
   */
  watch(element, entry, show) {
    if (!isPhoto(entry) || entry.size === 0 || entry.size > PHOTO_BYTES_MAX) return;
    const cached = cache.get(thumbnailKey(entry));
    if (cached) return show(cached);
    this.#waiting.set(element, { entry, show, isNear: false });
    this.#observer.observe(element);
  }

  /** @param {Element} element */
  unwatch(element) {
    this.#waiting.delete(element);
    this.#observer.unobserve(element);
  }

  resume() {
    this.#bytesLeft = ROUND_BYTES_MAX;
    this.isPaused.set(false);
    this.#startReads();
  }

  stop() {
    this.#waiting.clear();
    this.#controller.abort();
  }

  /** @param {IntersectionObserverEntry[]} changes */
  #update(changes) {
    for (const { target, isIntersecting } of changes) {
      const tile = this.#waiting.get(target);
      if (tile) tile.isNear = isIntersecting;
    }
    this.#startReads();
  }

  #startReads() {
    for (const [element, tile] of this.#waiting) {
      if (!tile.isNear) continue;
      if (tile.entry.size > this.#bytesLeft) this.isPaused.set(true);
      if (this.isPaused.value || this.#reads === READS_MAX) return;
      this.unwatch(element);
      this.#bytesLeft -= tile.entry.size;
      this.#read(tile);
    }
  }

  /** @param {Tile} tile */
  async #read({ entry, show }) {
    const { signal } = this.#controller;
    this.#reads++;
    // The tile keeps its icon after a failure, and the preview shows the cause.
    const url = await createThumbnail(entry, signal).catch(() => null);
    this.#reads--;
    if (signal.aborted) return;
    if (url) cache.set(thumbnailKey(entry), url);
    const [oldest] = cache.keys();
    if (cache.size > CACHED_MAX) cache.delete(oldest);
    show(url);
    this.#startReads();
  }
}
