// Sends one file: a small one with a single PUT, others with the tus protocol, which can resume.

import {
  ApiError,
  PROXY_SIZE_LIMIT,
  PROXY_TIME_LIMIT,
  UNREACHABLE,
  absoluteUrl,
  call,
  proxyErrorOf,
  send,
  tokenOf,
} from './api.js';
import { contentTypeOf } from './content-types.js';
import { load, save } from './storage.js';

/** A tus upload costs the server several times as much as a PUT. */
const SMALL_BYTES_MAX = 256 * 1024;
/** The sizes of requests to try when a proxy refuses a larger one. nginx's default limit is 1 MiB. */
const REQUEST_SIZES = [8 * 2 ** 20, 2 ** 20, SMALL_BYTES_MAX];
/** How many unfinished uploads the browser remembers. */
const REMEMBERED_MAX = 100;
const ENDPOINT = absoluteUrl('api/tus/');

/** @typedef {import('./session.js').Session} Session */

/**
 * Responses to HEAD have no error body.
 * @type {Record<number, string>}
 */
const STATUS_MESSAGES = {
  403: 'You cannot write to this folder.',
  409: 'The upload conflicts with a change on the server. Cancel it and add the file again.',
};
const UNREADABLE = new ApiError(400, 'unreadable', 'The file was changed or removed after it was added. Add it again.');
const COMPLETED_EARLIER = new Error('The remembered upload is complete.');

/**
 * Returns the fingerprint and id of each unfinished upload, oldest first.
 * @returns {Map<string, string>}
 */
function remembered() {
  try {
    return new Map(JSON.parse(load('localStorage', 'uploads') ?? '[]'));
  } catch {
    return new Map();
  }
}

/**
 * @param {string} fingerprint
 * @param {string} id An empty string forgets the upload.
 * @returns {void}
 */
function remember(fingerprint, id) {
  const uploads = remembered();
  uploads.delete(fingerprint);
  if (id) uploads.set(fingerprint, id);
  save('localStorage', 'uploads', uploads.size > 0 ? JSON.stringify([...uploads].slice(-REMEMBERED_MAX)) : null);
}

/**
 * Forgets an upload and deletes its partial data from the server. If that fails, the data expires after a week.
 * @param {string} fingerprint
 * @param {string} id
 * @param {string} token
 * @returns {void}
 */
function discard(fingerprint, id, token) {
  send('DELETE /api/tus/{id}', { params: { id }, headers: { 'Tus-Resumable': '1.0.0' }, token }).catch(() => {});
  remember(fingerprint, '');
}

/**
 * Returns the unfinished uploads that this browser remembers for an identity.
 * @param {Session} owner
 * @returns {{ path: string, discard: () => void }[]}
 */
export function unfinishedUploads(owner) {
  const { me } = owner;
  const own = [...remembered()].filter(([fingerprint]) => fingerprint.startsWith(`${me.tenant} ${me.principal} `));
  return own.map(([fingerprint, id]) => ({
    path: fingerprint.slice(fingerprint.indexOf('/')),
    discard: () => discard(fingerprint, id, owner.token),
  }));
}

/**
 * @param {tus.Response} response
 * @returns {ApiError}
 */
function errorOf(response) {
  const status = response.getStatus();
  try {
    /** @type {Api.Error} */
    const { error } = JSON.parse(response.getBody());
    return new ApiError(status, error.code, error.message);
  } catch {
    return new ApiError(status, '', STATUS_MESSAGES[status] ?? `The server responded with status ${status}.`);
  }
}

/** One file's transfer, which can take several attempts. */
export class Transport {
  /** The id of the tus upload, once an attempt has created or found it. */
  #id = '';
  /** Makes a repeated PUT store the file only once. */
  #idempotencyKey = crypto.getRandomValues(new Uint32Array(4)).join('-');
  /** @type {import('./session.js').Credentials} */
  #owner = { token: '' };
  #fingerprint = '';
  #requestBytesMax = Infinity;
  #conditions;

  /**
   * @param {File} file
   * @param {string} path
   * @param {Record<string, string>} conditions The precondition headers.
   */
  constructor(file, path, conditions) {
    this.file = file;
    this.path = path;
    this.#conditions = conditions;
  }

  /**
   * @param {Record<string, string>} conditions
   * @returns {boolean}
   */
  hasConditions(conditions) {
    return JSON.stringify(conditions) === JSON.stringify(this.#conditions);
  }

  /**
   * Makes one attempt to send what the server does not have yet.
   * @param {Session} owner The session whose token the attempt uses, even if another begins meanwhile.
   * @param {AbortSignal} signal
   * @param {(sentBytes: number) => void} onProgress
   * @returns {Promise<void>}
   */
  async attempt(owner, signal, onProgress) {
    this.#owner = owner;
    this.#fingerprint = [owner.me.tenant, owner.me.principal, this.file.size, this.file.lastModified, this.path].join(
      ' ',
    );
    try {
      await (this.file.size > SMALL_BYTES_MAX ? this.#sendResumable(signal, onProgress) : this.#put(signal));
    } catch (error) {
      // The file may have been deleted since, so that upload does not prove that it is stored.
      if (error === COMPLETED_EARLIER) return this.attempt(owner, signal, onProgress);
      const smaller = REQUEST_SIZES.find((bytes) => bytes < Math.min(this.#requestBytesMax, this.file.size));
      if (smaller && (error === PROXY_SIZE_LIMIT || error === PROXY_TIME_LIMIT)) {
        this.#requestBytesMax = smaller;
        return this.attempt(owner, signal, onProgress);
      }
      // The browser reports an unreadable file as a network error.
      if (error === UNREACHABLE) await this.#read(1);
      // The API client ends the session if the token is no longer valid.
      if (error instanceof ApiError && [401, 403].includes(error.status)) {
        await call('GET whoami', { token: owner.token });
      }
      throw error;
    }
  }

  /** @returns {void} */
  discard() {
    if (this.#id) discard(this.#fingerprint, this.#id, this.#owner.token);
  }

  /** @param {string} id An empty string forgets the upload. */
  #remember(id) {
    this.#id = id;
    remember(this.#fingerprint, id);
  }

  /**
   * @param {number} length
   * @returns {Promise<ArrayBuffer>}
   */
  #read(length) {
    const part = length < this.file.size ? this.file.slice(0, length) : this.file;
    return part.arrayBuffer().catch(() => Promise.reject(UNREADABLE));
  }

  /** @param {AbortSignal} signal */
  async #put(signal) {
    const body = new Blob([await this.#read(this.file.size)], { type: contentTypeOf(this.path, this.file.type) });
    const headers = { ...this.#conditions, 'Idempotency-Key': this.#idempotencyKey };
    await send('PUT files/{path}', {
      params: { path: this.path },
      body,
      headers,
      signal,
      token: await tokenOf(this.#owner),
    });
  }

  /**
   * @param {AbortSignal} signal
   * @param {(sentBytes: number) => void} onProgress
   * @returns {Promise<void>}
   */
  #sendResumable(signal, onProgress) {
    const id = this.#id || remembered().get(this.#fingerprint);
    return new Promise((resolve, reject) => {
      const upload = new tus.Upload(this.file, {
        endpoint: ENDPOINT,
        uploadUrl: id ? ENDPOINT + encodeURIComponent(id) : null,
        metadata: { path: this.path.slice(1), filetype: contentTypeOf(this.path, this.file.type) },
        chunkSize: this.#requestBytesMax,
        storeFingerprintForResuming: false,
        retryDelays: null,
        onBeforeRequest: async (request) => {
          const token = await tokenOf(this.#owner);
          // The library ignores an abort that comes before its first request.
          signal.throwIfAborted();
          const conditions = request.getMethod() === 'POST' ? this.#conditions : {};
          const headers = { ...conditions, Authorization: `Bearer ${token}` };
          for (const [name, value] of Object.entries(headers)) request.setHeader(name, value);
        },
        onAfterResponse: (request, response) => {
          const isUpload = request.getMethod() === 'PATCH';
          const proxyError = proxyErrorOf(response.getStatus(), (name) => response.getHeader(name), isUpload);
          if (proxyError) throw proxyError;
          if (request.getMethod() !== 'HEAD' || response.getStatus() === 404) return;
          // Bytes sent before an interruption may not have arrived.
          const offset = Number(response.getHeader('Upload-Offset'));
          if (!this.#id && offset === this.file.size) {
            this.#remember('');
            throw COMPLETED_EARLIER;
          }
          this.#id = id ?? '';
          // The library would take any rejection for a missing upload, and send the whole file again.
          if (response.getStatus() >= 400) throw errorOf(response);
          onProgress(offset);
        },
        onUploadUrlAvailable: () => this.#remember(upload.url?.split('/').at(-1) ?? ''),
        onProgress,
        onSuccess: () => {
          this.#remember('');
          resolve();
        },
        onError: ({ causingError, originalResponse }) => {
          signal.removeEventListener('abort', abort);
          if (causingError instanceof ApiError || causingError === COMPLETED_EARLIER) reject(causingError);
          else reject(originalResponse ? errorOf(originalResponse) : UNREACHABLE);
        },
      });
      const abort = () => {
        upload.abort();
        reject(signal.reason);
      };
      signal.throwIfAborted();
      signal.addEventListener('abort', abort);
      upload.start();
    });
  }
}
