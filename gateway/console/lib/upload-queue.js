// The upload queue of the console and of the upload page. The page has no Preact, so nothing here may import it.

import { ApiError, isConnected, messageOf, send } from './api.js';
import { formatBytes, formatCount, formatTime } from './format.js';
import { session } from './session.js';
import { Store } from './store.js';
import { Transport } from './upload-transport.js';

const FILES_MAX = 10_000;
/** The delay before each retry, ten minutes in all. Progress restarts the sequence. */
const RETRY_DELAYS_MS = [500, 1000, 2000, ...Array(120).fill(5000)];
const PUBLISH_MS = 200;
const ONLY_IF_NEW = { 'If-None-Match': '*' };

/** @typedef {'waiting' | 'running' | 'paused' | 'conflict' | 'failed' | 'done' | 'skipped'} UploadState */
/** @typedef {import('./session.js').Session} Session */
/** @typedef {[file: File, relativePath: string]} Found */
/** @typedef {string | Promise<string>} Folder A typed path may need a request, for which a drop cannot wait. */

/** What the console and the upload page do differently. */
export const settings = {
  /** Browsers open six connections to a server, and other requests need some. */
  concurrency: 3,
  /** Whether a finished queue stays when more files are added. */
  keepsFinished: false,
  /** @type {() => 'ask' | 'replace' | 'skip'} */
  conflictPolicy: () => 'ask',
  /** @type {(problem: string) => void} */
  onNotAdded: () => {},
  /** @type {(isLast: boolean) => void} */
  onStored: () => {},
};

/** Uploads by path, in the order in which they were added. */
export const queue = /** @type {Map<string, Upload>} */ (new Map());
const waiting = /** @type {Set<Upload>} */ (new Set());
const running = /** @type {Set<Upload>} */ (new Set());

/** The queue's content, published at a bounded rate. */
export const uploads = new Store(/** @type {Upload[]} */ ([]));

/**
 * Returns a function that runs `action` after a delay, once for all calls in that time.
 * @param {() => void} action
 * @param {number} delayMs
 * @returns {() => void}
 */
export function batched(action, delayMs) {
  let timer = 0;
  const run = () => {
    timer = 0;
    action();
  };
  return () => void (timer ||= setTimeout(run, delayMs));
}

const publish = () => uploads.set([...queue.values()]);
const publishSoon = batched(publish, PUBLISH_MS);

/**
 * @param {unknown} error
 * @returns {boolean}
 */
function isTransient(error) {
  if (!(error instanceof ApiError) || error.code === 'key_unavailable') return false;
  return error.code === 'upload_conflict' || [0, 408, 429, 502, 503, 504].includes(error.status);
}

export class Upload {
  /** @type {UploadState} */
  state = 'waiting';
  sentBytes = 0;
  /** Why the upload is not making progress. */
  problem = '';
  /** Whether it failed for a reason that can pass, such as a lost connection. */
  isInterrupted = false;
  /** The ETag of the conflicting file. It is empty if the server gave none. */
  #existingEtag = '';
  #controller = new AbortController();
  /** @type {Record<string, string> | undefined} The precondition headers, once the user has agreed to replace. */
  #consent;
  /** @type {Transport | undefined} */
  #transport;

  /**
   * @param {File} file
   * @param {string} path
   */
  constructor(file, path) {
    this.file = file;
    this.path = path;
    /** Where the conflicting file is stored. It differs from the path if that passes through a link. */
    this.existingPath = path;
  }

  /** @returns {boolean} */
  get isFinished() {
    return this.state === 'done' || this.state === 'skipped';
  }

  pause() {
    this.#enter('paused');
  }

  resume() {
    this.#enter('waiting');
  }

  /** Replaces the version that was shown to the user, but not a later one. */
  replace() {
    this.#restart(this.#existingEtag ? { 'If-Match': this.#existingEtag } : {});
    this.#enter('waiting');
  }

  skip() {
    this.#enter('skipped');
    this.#restart();
  }

  /** Removes the upload from the queue, and any partial data from the server. */
  remove() {
    this.skip();
    queue.delete(this.path);
  }

  /**
   * @param {Session} owner
   * @returns {Promise<void>}
   */
  async run(owner) {
    this.#enter('running');
    const conditions = this.#consent ?? (settings.conflictPolicy() === 'replace' ? {} : ONLY_IF_NEW);
    // The user may have changed the policy since an attempt that sent nothing.
    if (this.sentBytes === 0 && this.#transport && !this.#transport.hasConditions(conditions))
      this.#restart(this.#consent);
    const transport = (this.#transport ??= new Transport(this.file, this.path, conditions));
    const { signal } = (this.#controller = new AbortController());
    let [retries, furthest] = [0, this.sentBytes];
    /** @type {(sentBytes: number) => void} */
    const onProgress = (sentBytes) => {
      if (sentBytes > furthest) [retries, furthest] = [0, sentBytes];
      Object.assign(this, { sentBytes, problem: '' });
      publishSoon();
    };
    while (!signal.aborted) {
      const error = await transport.attempt(owner, signal, onProgress).catch((/** @type {unknown} */ error) => error);
      if (signal.aborted) return;
      if (!error) {
        this.sentBytes = this.file.size;
        this.#enter('done');
        settings.onStored(waiting.size + running.size === 0);
      } else if (error instanceof ApiError && error.status === 412) {
        await this.#handleConflict(error, owner, signal);
      } else if (isTransient(error) && retries < RETRY_DELAYS_MS.length) {
        this.problem = `${messageOf(error)} Retrying…`;
        publishSoon();
        await new Promise((resolve) => setTimeout(resolve, RETRY_DELAYS_MS[retries++]));
      } else {
        this.#enter('failed', messageOf(error));
        this.isInterrupted = isTransient(error);
      }
    }
    startWaiting();
  }

  /**
   * @param {ApiError} rejection
   * @param {Session} owner
   * @param {AbortSignal} signal
   */
  async #handleConflict(rejection, { token }, signal) {
    const options = { params: { path: this.path }, signal, token };
    const existing = await send('HEAD files/{path}', options).catch((/** @type {unknown} */ error) => error);
    if (signal.aborted) return;
    if (existing instanceof Response) {
      const { headers } = existing;
      // A compressing proxy makes the ETag weak, and a weak ETag never satisfies `If-Match`.
      this.#existingEtag = headers.get('ETag')?.replace(/^W\//, '') ?? '';
      const link = headers.get('x-haystore-link');
      this.existingPath = link ? `/${decodeURIComponent(link)}` : this.path;
      const size = headers.has('Content-Length') ? Number(headers.get('Content-Length')) : null;
      this.#enter('conflict', `Already exists (${formatBytes(size)})\n${formatTime(headers.get('Last-Modified'))}`);
      const policy = settings.conflictPolicy();
      if (policy !== 'ask') this[policy]();
    } else {
      // The file is gone or unknown, so the user cannot decide about it. A retry starts without consent to replace.
      this.#restart();
      this.#enter('failed', messageOf(isTransient(existing) ? existing : rejection));
      this.isInterrupted = isTransient(existing);
    }
  }

  /** @param {Record<string, string>} [consent] */
  #restart(consent) {
    this.#transport?.discard();
    this.#transport = undefined;
    this.#consent = consent;
    this.sentBytes = 0;
  }

  /**
   * Changes the state, which ends any attempt in progress.
   * @param {UploadState} state
   * @param {string} [problem]
   */
  #enter(state, problem = '') {
    this.#controller.abort();
    Object.assign(this, { state, problem, isInterrupted: false });
    waiting[state === 'waiting' ? 'add' : 'delete'](this);
    running[state === 'running' ? 'add' : 'delete'](this);
    publishSoon();
  }
}

/** @returns {void} */
function startWaiting() {
  for (const upload of waiting) {
    if (!session.value || running.size >= settings.concurrency) return;
    upload.run(session.value);
  }
}

/**
 * Applies an action to uploads. Free slots are filled only afterwards, so that pausing all starts none.
 * @param {'pause' | 'resume' | 'replace' | 'skip' | 'remove'} action
 * @param {Upload[]} chosen
 * @returns {void}
 */
export function control(action, chosen) {
  // The published list can be behind the queue, and a stored file must not be sent again.
  for (const upload of chosen) {
    const applies = !upload.isFinished || action === 'remove' || (action === 'replace' && upload.state === 'skipped');
    if (applies && queue.get(upload.path) === upload) upload[action]();
  }
  startWaiting();
  publish();
}

/**
 * @param {Folder} destination
 * @param {Iterable<Found> | AsyncIterable<Found>} found
 * @returns {Promise<void>}
 */
async function add(destination, found) {
  const owner = session.value;
  const folder = await Promise.resolve(destination).catch((error) => void settings.onNotAdded(messageOf(error)));
  if (!folder) return;
  if (!settings.keepsFinished && [...queue.values()].every(({ isFinished }) => isFinished)) queue.clear();
  let [count, isReserved] = [0, false];
  for await (const [file, name] of found) {
    // The console's queue ends with the session. The upload page's queue waits for the tenant's next token.
    if (session.value !== owner && !settings.keepsFinished) return;
    if (session.value && session.value.me.tenant !== owner?.me.tenant) {
      return settings.onNotAdded('Some files were not added, because another tenant signed in. Add them again.');
    }
    count++;
    // Such a name would select another tenant's tree.
    if (folder === '/' && name.startsWith('tenant:')) {
      isReserved = true;
      continue;
    }
    const path = folder + name;
    const earlier = queue.get(path);
    if (earlier?.file.size === file.size && earlier.file.lastModified === file.lastModified) {
      if (earlier.state === 'paused') earlier.resume();
      if (!earlier.isFinished && earlier.state !== 'failed') continue;
    } else {
      earlier?.remove();
    }
    queue.delete(path);
    if (queue.size >= FILES_MAX) {
      settings.onNotAdded(`Only ${formatCount(FILES_MAX)} files fit in the queue. Use "hay put -r" for more.`);
      break;
    }
    const upload = new Upload(file, path);
    queue.set(path, upload);
    upload.resume();
    startWaiting();
  }
  if (isReserved) settings.onNotAdded('Top-level names that start with "tenant:" are reserved and were not uploaded.');
  if (count === 0) settings.onNotAdded('There are no files to upload. Empty folders are skipped.');
  startWaiting();
  publish();
}

/**
 * Yields a dropped file, or every file in a dropped folder. An unreadable entry is reported and skipped.
 * @param {FileSystemEntry | File | null} entry
 * @param {string} prefix
 * @returns {AsyncGenerator<Found>}
 */
async function* walk(entry, prefix) {
  if (!entry) return;
  const path = prefix + entry.name;
  try {
    if (entry instanceof File) return yield [entry, path];
    if (entry.isFile) {
      const fileEntry = /** @type {FileSystemFileEntry} */ (entry);
      return yield [await new Promise((resolve, reject) => fileEntry.file(resolve, reject)), path];
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    for (;;) {
      /** @type {FileSystemEntry[]} */
      const batch = await new Promise((resolve, reject) => reader.readEntries(resolve, reject));
      if (batch.length === 0) return;
      for (const child of batch) yield* walk(child, `${path}/`);
    }
  } catch {
    settings.onNotAdded(`"${path}" cannot be read and was not uploaded.`);
  }
}

/**
 * Uploads files from a file input. Files of a chosen folder keep their relative paths.
 * @param {Folder} folder
 * @param {FileList | File[]} files
 * @returns {void}
 */
export function uploadFiles(folder, files) {
  /** @type {Found[]} */
  const found = [...files].map((file) => [file, file.webkitRelativePath || file.name]);
  if (found.length > 0) add(folder, found);
}

/**
 * Uploads dropped files and folders. Call it during the `drop` event, after which they are inaccessible.
 * @param {Folder} folder
 * @param {DataTransfer} dataTransfer
 * @returns {void}
 */
export function uploadDropped(folder, dataTransfer) {
  const items = [...dataTransfer.items].filter(({ kind }) => kind === 'file');
  const entries = items.map((item) => item.webkitGetAsEntry() ?? item.getAsFile());
  async function* found() {
    for (const entry of entries) yield* walk(entry, '');
  }
  if (entries.length > 0) add(folder, found());
}

/** @returns {void} */
export function resumeInterrupted() {
  const interrupted = uploads.value.filter(({ isInterrupted }) => isInterrupted);
  control('resume', interrupted);
}

isConnected.subscribe(() => isConnected.value && resumeInterrupted());
addEventListener('beforeunload', (event) => {
  if ([...queue.values()].some(({ isFinished, state }) => !isFinished && state !== 'failed')) event.preventDefault();
});
