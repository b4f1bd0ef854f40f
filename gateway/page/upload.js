// Browser upload page. Schedules uploads and shows their progress. tus-js-client sends all but small files.
// File names are always inserted as text, never as HTML.

const UPLOADS = new URL('/api/tus/', location).href;
const FILES = '/api/nfs/files/';
/** Maximum concurrent uploads. Browsers open six connections per server, and other requests need some. */
const AT_ONCE = 4;
const FILES_MAX = 10_000;
/** Files up to this size are uploaded with a single PUT. */
const SMALL_BYTES_MAX = 256 * 1024;
/** Downloads are buffered in memory, so their size is limited. */
const DOWNLOAD_BYTES_MAX = 256 * 2 ** 20;
/** Delay before each retry, in milliseconds. The sequence restarts whenever an upload makes progress. */
const RETRIES = [250, 1000, 2000, 5000, 10_000, ...Array(40).fill(15_000)];
/** Redraw interval. Redraws are batched so that they do not slow down thousands of small uploads. */
const DRAW_MS = 250;
/** Prefix of the fingerprints under which tus-js-client stores unfinished uploads in this browser. */
const MARK = 'hay-';
const KEPT_DAYS = 30;

const $ = (id) => document.getElementById(id);
/** Transfers by path, in the order they were added. */
const transfers = new Map();
/** Transfers whose rows need a redraw. */
const changed = new Set();
let token = '';
/** The `whoami` response for the most recently accepted token. */
let who = {};
/** The token and path from a link, awaiting the user's confirmation. */
let offer;

/** Per-tab storage. If the browser blocks `sessionStorage`, values last only until the page is unloaded. */
let tab = { getItem: () => null, setItem: () => {} };
try {
  tab = sessionStorage;
} catch { /* Keep the no-op fallback. */ }

/* Errors. */

/** Messages by status for responses to HEAD, which have no error body. */
const WORDLESS = {
  401: 'The token is not accepted any more.',
  403: 'The token may not store this there.',
  409: 'The file can’t be stored there any more. Cancel this one, and add it again.',
};

class Problem extends Error {
  constructor(message, status = 0, code = '') {
    super(message);
    Object.assign(this, { status, code });
  }

  /** Creates a `Problem` from an HTTP error response. */
  static answered(status, body) {
    try {
      const { code, message } = JSON.parse(body).error;
      return new Problem(sentence(message), status, code);
    } catch {
      return new Problem(WORDLESS[status] ?? `The server answered ${status}.`, status);
    }
  }

  /** Creates a `Problem` from a tus-js-client error. */
  static reported(error) {
    if (error.causingError instanceof Problem) return error.causingError;
    const answer = error.originalResponse;
    if (answer) return Problem.answered(answer.getStatus(), answer.getBody());
    return new Problem(error.originalRequest ? 'The server can’t be reached.' : error.message);
  }

  /** True if the error may be transient, so that a retry can succeed. */
  get passes() {
    const { status, code } = this;
    return code === 'upload_conflict' || status === 408 || status > 500 || (status === 0 && code === '');
  }
}

async function ask(path, options = {}, as = token) {
  let answer;
  try {
    const headers = { ...options.headers, Authorization: `Bearer ${as}` };
    answer = await fetch(path, { cache: 'no-store', ...options, headers });
  } catch {
    throw new Problem('The server can’t be reached.');
  }
  if (answer.ok) return answer;
  throw Problem.answered(answer.status, await answer.text());
}

/* Text formatting. */

function bytes(count) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];
  let unit = 0;
  while (count >= 1024 && unit + 1 < units.length) {
    count /= 1024;
    unit += 1;
  }
  return `${unit ? count.toFixed(1) : Math.round(count)} ${units[unit]}`;
}

function time(seconds) {
  if (seconds < 60) return `${Math.ceil(seconds)} s`;
  const minutes = Math.ceil(seconds / 60);
  return minutes < 60 ? `${minutes} min` : `${Math.floor(minutes / 60)} h ${minutes % 60} min`;
}

/** Formats the transfer rate and the estimated time remaining. */
function pace(speed, left) {
  return speed > 100 && left > 0 ? ` · ${bytes(speed)}/s · ${time(left / speed)} left` : '';
}

/** Turns a server error message into a sentence: capitalized, with final punctuation. */
const sentence = (text) => `${text[0].toUpperCase()}${text.slice(1)}${/[.!?]$/.test(text) ? '' : '.'}`;
const files = (count) => `${count} ${count === 1 ? 'file' : 'files'}`;
const encoded = (path) => path.split('/').map(encodeURIComponent).join('/');
/** Quotes text for a POSIX shell. */
const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** Announces text to screen readers. */
const tell = (text) => Object.assign($('news'), { textContent: text });

/* Single-file transfers. */

const GONE = 'The file was changed or removed since it was added. Add it again.';

/**
 * Uploads a small file with one PUT, because a tus upload costs the server several times as much. Implements
 * the part of the `tus.Upload` interface that this page uses.
 */
class Put {
  options = {};

  constructor(transfer) {
    Object.assign(this, { transfer, conditions: transfer.conditions(), key: crypto.getRandomValues(new Uint32Array(4)).join('-') });
  }

  async start() {
    const { transfer, conditions, key } = this;
    const { file, path } = transfer;
    const { signal } = this.sending = new AbortController();
    // The idempotency key ensures that retries store the file only once.
    const headers = { ...conditions, 'Idempotency-Key': key, ...(file.type && { 'Content-Type': file.type }) };
    for (const pause of [...RETRIES, 0]) {
      try {
        const body = await file.arrayBuffer().catch(() => {
          throw new Problem(GONE, 0, 'unreadable');
        });
        await ask(FILES + encoded(path), { method: 'PUT', body, headers, signal });
        if (!signal.aborted) transfer.stored();
        return;
      } catch (problem) {
        if (signal.aborted) return;
        if (!problem.passes || !pause) {
          transfer.upload = undefined;
          transfer.failed(problem);
          return;
        }
        transfer.note = `${problem.message} Trying again …`;
      }
      await new Promise((done) => setTimeout(done, pause));
      if (signal.aborted) return;
    }
  }

  async abort() {
    this.sending?.abort();
  }
}

const IN_WORK = ['waiting', 'running', 'asking'];
/** The actions available in each transfer state, as a map from button label to method name. */
const ACTIONS = {
  waiting: { Pause: 'pause', Cancel: 'cancel' },
  running: { Pause: 'pause', Cancel: 'cancel' },
  paused: { Resume: 'resume', Cancel: 'cancel' },
  asking: { Replace: 'replace', Skip: 'skip' },
  failed: { Retry: 'resume', Cancel: 'cancel' },
  stored: { Download: 'download' },
  skipped: { 'Replace it': 'replace' },
};

class Transfer {
  constructor(file, path) {
    Object.assign(this, { file, path, sent: 0, counted: 0 });
    // Fingerprint that identifies the same file and destination after a page reload.
    this.mark = `${MARK}${file.size}-${file.lastModified}-${encodeURIComponent(path)}`;
    this.row = $('row').content.firstElementChild.cloneNode(true);
    const cut = path.lastIndexOf('/') + 1;
    this.part('.folder').textContent = `/${path.slice(0, cut)}`;
    this.part('.file').textContent = path.slice(cut);
    this.part('progress').ariaLabel = path;
    this.become('waiting');
  }

  part(selector) {
    return this.row.querySelector(selector);
  }

  become(state, note = '') {
    Object.assign(this, { state, note, speed: 0 });
    changed.add(this);
  }

  draw() {
    const { state, sent, note, speed, path, file: { size } } = this;
    const part = `${bytes(sent)} of ${bytes(size)}`;
    const words = {
      waiting: bytes(size),
      running: sent < size ? part + pace(speed, size - sent) : 'All is sent: the server is finishing it',
      paused: `Paused at ${part}`,
      stored: `Stored · ${bytes(size)}`,
    };
    if (size > DOWNLOAD_BYTES_MAX) words.stored += ` · hay get ${quoted(`/${path}`)}`;
    this.part('progress').value = size ? sent / size : 0;
    this.part('.state').textContent = note || words[state];
    this.row.className = state === 'running' && note ? 'running held' : state;
    if (this.drawn !== state) this.offer();
    if (!this.row.isConnected) $('list').append(this.row);
  }

  /** Renders the action buttons for the current state. */
  offer() {
    this.drawn = this.state;
    const actions = this.part('.actions');
    const hadFocus = actions.contains(document.activeElement);
    const isTooLarge = this.state === 'stored' && this.file.size > DOWNLOAD_BYTES_MAX;
    const offered = isTooLarge ? {} : ACTIONS[this.state];
    actions.replaceChildren(...Object.entries(offered).map(([words, method]) => {
      const button = document.createElement('button');
      Object.assign(button, { type: 'button', textContent: words, ariaLabel: `${words} ${this.path}` });
      button.addEventListener('click', () => {
        this[method]();
        draw();
      });
      return button;
    }));
    if (hadFocus) (actions.querySelector('button') ?? this.row).focus();
  }

  async start() {
    this.become('running');
    this.upload ??= this.file.size > SMALL_BYTES_MAX ? this.made() : new Put(this);
    if (this.upload instanceof tus.Upload && !this.upload.url) {
      const [before] = await this.upload.findPreviousUploads();
      if (before) this.upload.resumeFromPreviousUpload(before);
    }
    if (this.state === 'running') this.upload.start();
  }

  made() {
    const { file, path } = this;
    return new tus.Upload(file, {
      endpoint: UPLOADS,
      metadata: { path, ...(file.type && { filetype: file.type }) },
      fingerprint: async () => this.mark,
      removeFingerprintOnSuccess: true,
      retryDelays: RETRIES,
      onBeforeRequest: (request) => this.prepare(request),
      onAfterResponse: (request, answer) => {
        const status = answer.getStatus();
        if (request.getMethod() !== 'HEAD' || status === 404) return;
        // The library would treat any rejection as a missing upload and send the whole file again.
        if (status >= 400) throw Problem.answered(status);
        // Bytes sent before the connection dropped may not have arrived, so use the server's offset.
        this.sent = this.counted = Number(answer.getHeader('Upload-Offset'));
      },
      onShouldRetry: (error) => {
        const problem = Problem.reported(error);
        if (problem.passes) this.note = `${problem.message} Trying again …`;
        return problem.passes;
      },
      onProgress: (sent) => {
        if (sent !== this.sent) this.note = '';
        this.sent = sent;
      },
      onSuccess: () => this.stored(),
      onError: (error) => this.failed(Problem.reported(error)),
    });
  }

  /** Returns the precondition headers that prevent overwriting a file without the user's consent. */
  conditions() {
    if (this.seen) return { 'If-Match': this.seen };
    return this.replaces || $('policy').value === 'replace' ? {} : { 'If-None-Match': '*' };
  }

  async prepare(request) {
    request.setHeader('Authorization', `Bearer ${token}`);
    if (request.getMethod() === 'POST') {
      for (const [name, value] of Object.entries(this.conditions())) request.setHeader(name, value);
    }
    // After an error, check that the file is readable. The library reports read errors as network errors.
    if (request.getMethod() === 'PATCH' && this.note) {
      await this.file.slice(0, 1).arrayBuffer().catch(() => {
        throw new Problem(GONE, 0, 'unreadable');
      });
      // If the transfer was paused during the check, block forever so that the request is not sent.
      if (this.state !== 'running') await new Promise(() => {});
    }
  }

  stored() {
    this.sent = this.file.size;
    this.become('stored');
    next();
  }

  failed(problem) {
    if (problem.status === 401) {
      this.become('waiting');
      leave(problem.message);
    } else if (problem.status === 412) {
      this.taken();
    } else {
      this.become('failed', problem.message);
      this.isOffline = problem.passes;
      tell(`${this.path}: ${problem.message}`);
    }
    next();
  }

  /** Handles an existing file at the destination: applies the conflict policy or asks the user. */
  async taken() {
    let words = 'There is a file of this name already';
    try {
      const { headers } = await ask(FILES + encoded(this.path), { method: 'HEAD' });
      // A compressing proxy makes the ETag weak, and a weak ETag never satisfies `If-Match`.
      this.found = headers.get('ETag')?.replace(/^W\//, '');
      const [size, when] = [headers.get('Content-Length'), new Date(headers.get('Last-Modified'))];
      words += `: ${bytes(Number(size))}, of ${when.toLocaleString()}`;
    } catch {
      this.found = null;
    }
    if (this.state !== 'running') return;
    this.become('asking', `${words}.`);
    if (!this.settle()) tell(`${this.path}: ${words}. Replace or skip?`);
    next();
  }

  /** Applies the page-wide conflict policy. Returns false if the policy is to ask. */
  settle() {
    const policy = $('policy').value;
    if (policy !== 'ask') this[policy]();
    return policy !== 'ask';
  }

  async replace() {
    await this.giveUp();
    // Replace only the version that was shown to the user, not a later one.
    Object.assign(this, { seen: this.found, replaces: true });
    this.resume();
  }

  async skip() {
    this.become('skipped', 'Skipped: there is a file of this name already.');
    await this.giveUp();
    next();
  }

  pause() {
    this.upload?.abort();
    this.become('paused');
    next();
  }

  resume() {
    this.become('waiting');
    next();
  }

  async cancel() {
    const beside = this.row.nextElementSibling ?? this.row.previousElementSibling;
    (beside?.querySelector('button') ?? $('choose-files')).focus();
    transfers.delete(this.path);
    this.row.remove();
    total();
    await this.giveUp();
    next();
  }

  /** Aborts the upload and deletes its partial data from the server. */
  async giveUp() {
    const { upload } = this;
    Object.assign(this, { upload: undefined, sent: 0 });
    if (!upload) return;
    upload.options.retryDelays = null;
    // If this fails, the server expires the upload after a week.
    await upload.abort(true).catch(() => {});
  }

  async download() {
    this.become('stored', 'Fetching it …');
    try {
      const answer = await ask(FILES + encoded(this.path));
      const link = document.createElement('a');
      // Use a generic type so that the browser saves the content and never renders it.
      link.href = URL.createObjectURL(new Blob([await answer.arrayBuffer()], { type: 'application/octet-stream' }));
      link.download = this.path.split('/').pop();
      link.click();
      setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
      this.become('stored');
    } catch ({ message }) {
      this.become('stored', message);
    }
  }
}

/* Scheduling and overall progress. */

const all = (...states) => [...transfers.values()].filter(({ state }) => states.includes(state));

/** Starts waiting transfers, up to the concurrency limit. */
function next() {
  const room = token ? AT_ONCE - all('running').length : 0;
  all('waiting').slice(0, Math.max(room, 0)).forEach((transfer) => transfer.start());
}

function total() {
  const counted = [...transfers.values()].filter(({ state }) => state !== 'skipped');
  const sum = (of) => counted.reduce((sum, transfer) => sum + of(transfer), 0);
  const [size, sent] = [sum(({ file }) => file.size), sum(({ sent }) => sent)];
  const [stored, asking, failed] = ['stored', 'asking', 'failed'].map((state) => all(state).length);
  const words = [`${stored} of ${files(counted.length)} stored`];
  if (asking) words.push(`${asking} to be answered`);
  if (failed) words.push(`${failed} failed`);
  $('transfers').hidden = !transfers.size;
  $('summary').textContent = words.join(' · ');
  $('sums').textContent = `${bytes(sent)} of ${bytes(size)}${pace(sum(({ speed }) => speed), size - sent)}`;
  $('whole').value = size ? sent / size : Number(stored === counted.length);
  $('pause-all').hidden = !all('waiting', 'running').length;
  $('resume-all').hidden = !all('paused', 'failed').length;
  $('clear').hidden = !all('stored', 'skipped').length;
}

let drawnAt = 0;

/** Redraws the changed and running transfers, and the totals. */
function draw() {
  const running = all('running');
  const seconds = (performance.now() - drawnAt) / 1000;
  if (seconds >= DRAW_MS / 1000) {
    drawnAt = performance.now();
    for (const transfer of running) {
      const speed = Math.max(0, transfer.sent - transfer.counted) / seconds;
      // A moving average keeps the displayed rate steady enough to read.
      transfer.speed = transfer.speed ? transfer.speed * 0.9 + speed * 0.1 : speed;
      transfer.counted = transfer.sent;
    }
  }
  const stale = new Set([...changed, ...running]);
  if (!stale.size) return;
  changed.clear();
  for (const transfer of stale) if (transfers.get(transfer.path) === transfer) transfer.draw();
  total();
  if (all(...IN_WORK).length) return;
  const [stored, rest] = [all('stored').length, all('paused', 'failed')];
  tell(`${files(stored)} stored${rest.length ? `, ${rest.length} not` : ''}. ${rest.at(-1)?.note ?? ''}`);
  before();
}
setInterval(draw, DRAW_MS);

/* Adding files. */

/** Queues `[file, path]` pairs. Paths are relative to the selected destination folder. */
async function add(found) {
  const names = $('folder').value.split('/').filter(Boolean);
  const folder = names.map((name) => `${name}/`).join('');
  $('add-problem').textContent = '';
  try {
    // The browser would resolve these segments in the URL, and the request could reach another endpoint.
    if (names.some((name) => name === '.' || name === '..')) throw new Problem('No folder is named “.” or “..”.');
    for await (const [file, name] of found) {
      const path = folder + name;
      if (IN_WORK.includes(transfers.get(path)?.state)) continue;
      if (transfers.size >= FILES_MAX) {
        throw new Problem(`This page takes ${FILES_MAX} files at once. “hay put -r” takes any number.`);
      }
      transfers.get(path)?.row.remove();
      transfers.delete(path);
      transfers.set(path, new Transfer(file, path));
    }
  } catch (problem) {
    $('add-problem').textContent = problem.message;
  }
  before();
  next();
}

/** Yields `[file, path]` for a dropped file, or recursively for every file in a dropped folder. */
async function* within(entry, front = '') {
  const asked = (ask) => new Promise(ask).catch(() => {
    throw new Problem(`${front}${entry.name} can’t be read.`);
  });
  if (entry.isFile) {
    yield [await asked((done, failed) => entry.file(done, failed)), front + entry.name];
    return;
  }
  const reader = entry.createReader();
  for (;;) {
    // `readEntries` returns a folder's entries in batches.
    const some = await asked((done, failed) => reader.readEntries(done, failed));
    if (!some.length) return;
    for (const one of some) yield* within(one, `${front}${entry.name}/`);
  }
}

async function* dropped(items) {
  for (const { entry, file } of items) {
    if (entry) yield* within(entry);
    else if (file) yield [file, file.name];
  }
}

for (const [button, input] of [['choose-files', 'files'], ['choose-folder', 'directory']]) {
  $(button).addEventListener('click', () => $(input).click());
  $(input).addEventListener('change', async ({ target }) => {
    const chosen = [...target.files].map((file) => [file, file.webkitRelativePath || file.name]);
    // Reset the input so that the same files can be selected again.
    target.value = '';
    await add(chosen);
  });
}
$('choose-folder').hidden = !('webkitdirectory' in HTMLInputElement.prototype);

const hasFiles = ({ dataTransfer }) => dataTransfer.types.includes('Files');
addEventListener('dragover', (event) => {
  if (!hasFiles(event)) return;
  event.preventDefault();
  $('zone').classList.add('over');
});
addEventListener('dragleave', ({ relatedTarget }) => {
  if (!relatedTarget) $('zone').classList.remove('over');
});
addEventListener('drop', (event) => {
  if (!hasFiles(event)) return;
  event.preventDefault();
  $('zone').classList.remove('over');
  // Dropped items are accessible only during the event handler.
  const items = [...event.dataTransfer.items].filter(({ kind }) => kind === 'file');
  const found = items.map((item) => ({ entry: item.webkitGetAsEntry?.(), file: item.getAsFile() }));
  if (!$('room').hidden) add(dropped(found));
});

$('folder').addEventListener('change', ({ target }) => tab.setItem('folder', target.value));
$('folder').addEventListener('input', () => {
  $('whose').textContent = whose($('folder').value, who);
});
$('policy').addEventListener('change', () => all('asking').forEach((transfer) => transfer.settle()));
function pauseAll() {
  // Pause waiting transfers first, or they would start as the running ones are paused.
  [...all('waiting'), ...all('running')].forEach((transfer) => transfer.pause());
}
$('pause-all').addEventListener('click', pauseAll);
$('resume-all').addEventListener('click', () => all('paused', 'failed').forEach((transfer) => transfer.resume()));
$('clear').addEventListener('click', () => {
  for (const { path, row } of all('stored', 'skipped')) {
    transfers.delete(path);
    row.remove();
  }
  total();
  $('choose-files').focus();
});

addEventListener('online', () => all('failed').filter(({ isOffline }) => isOffline).forEach((one) => one.resume()));
addEventListener('beforeunload', (event) => {
  if (all(...IN_WORK).length) event.preventDefault();
});

/* Unfinished uploads from earlier visits, as stored by tus-js-client. */

async function unfinished() {
  if (!tus.canStoreURLs) return [];
  const storage = tus.defaultOptions.urlStorage;
  const ours = (await storage.findAllUploads()).filter(({ urlStorageKey }) => urlStorageKey.startsWith(`tus::${MARK}`));
  const oldest = Date.now() - KEPT_DAYS * 86_400_000;
  const [old, rest] = [[], []];
  for (const one of ours) (Date.parse(one.creationTime) < oldest ? old : rest).push(one);
  old.forEach(({ urlStorageKey }) => storage.removeUpload(urlStorageKey));
  return rest.filter(({ metadata }) => !transfers.has(metadata.path));
}

async function before() {
  const left = await unfinished();
  $('before').hidden = !left.length;
  const shown = left.slice(0, 10).map(({ metadata }) => `/${metadata.path}`);
  if (left.length > shown.length) shown.push(`and ${files(left.length - shown.length)} more`);
  const line = (text) => Object.assign(document.createElement('li'), { textContent: text });
  $('before-list').replaceChildren(...shown.map(line));
}

$('forget').addEventListener('click', async () => {
  for (const { uploadUrl, urlStorageKey } of await unfinished()) {
    const headers = { Authorization: `Bearer ${token}` };
    // If the upload no longer exists or belongs to another user, only the local record is removed.
    await tus.Upload.terminate(uploadUrl, { headers, retryDelays: null }).catch(() => {});
    await tus.defaultOptions.urlStorage.removeUpload(urlStorageKey);
  }
  await before();
  $('choose-files').focus();
});

/* Authentication. */

/** Returns the identity that a token belongs to. */
async function holder(candidate) {
  if (!/^[\x21-\x7e]+$/.test(candidate)) throw new Problem('A token has neither spaces nor special characters.');
  return (await ask('/api/nfs/whoami', {}, candidate)).json();
}

/** Describes the tenant or shared namespace that owns files uploaded to `folder`. */
function whose(folder, { tenant_name: tenant }) {
  const [first = '', second] = folder.split('/').filter(Boolean);
  if (first.startsWith('tenant:')) return `tenant ${first.slice('tenant:'.length)}`;
  return first === 'shared' && second ? `the shared namespace ${second}` : `tenant ${tenant}`;
}

async function enter(candidate) {
  const problem = $('door-problem');
  problem.textContent = '';
  try {
    const last = who.tenant;
    who = await holder(candidate);
    // Files queued for one tenant must not go to another, either now or by an automatic retry when the
    // browser comes back online.
    if (last && last !== who.tenant) {
      pauseAll();
      all('asking').forEach((transfer) => transfer.pause());
      all('failed').forEach((transfer) => Object.assign(transfer, { isOffline: false }));
    }
    token = candidate;
    tab.setItem('token', token);
    $('token').value = '';
    $('who').textContent = who.user ? `${who.user} of ${who.tenant_name}` : `Tenant ${who.tenant_name}`;
    $('whose').textContent = whose($('folder').value, who);
    for (const [id, hidden] of [['door', true], ['account', false], ['room', false]]) $(id).hidden = hidden;
    $('choose-files').focus();
    await before();
    next();
  } catch ({ status, message }) {
    leave(message);
    if (status !== 401) $('token').value = candidate;
  }
}

/** Signs out and prompts for another token, showing `why` as the reason. */
function leave(why = '') {
  token = '';
  tab.setItem('token', '');
  $('door').hidden = false;
  $('account').hidden = true;
  $('door-problem').textContent = why;
  $('token').focus();
}

/** Sets the destination folder to `path` and signs in with the token `given`. */
function settle(given, path) {
  if (path) {
    $('folder').value = path;
    tab.setItem('folder', path);
    $('whose').textContent = whose(path, who);
  }
  if (!given) leave();
  else if (given !== token) enter(given);
}

/** Reads `#token=…&path=…` and removes it from the URL, so that the token is not displayed or shared. */
function arrive() {
  const said = new URLSearchParams(location.hash.slice(1));
  if (said.size) history.replaceState(null, '', location.pathname + location.search);
  const [had, folder] = [token || tab.getItem('token'), tab.getItem('folder')];
  const [given, path] = [said.get('token') ?? had, said.get('path') ?? folder];
  if (!had || (given === had && path === folder)) {
    settle(given, path);
    return;
  }
  // Links are untrusted. If the tab already has a token, keep it and the folder until the user confirms.
  settle(had, folder);
  propose({ given, path });
}

async function propose(said) {
  offer = said;
  const folder = said.path || '/';
  let owner = 'somebody whom the server does not know';
  try {
    owner = whose(folder, await holder(said.given));
  } catch { /* Keep the default description. */ }
  if (offer !== said) return;
  $('offered').textContent = `${owner}, into the folder ${folder}`;
  $('offer').hidden = false;
  $('decline').focus();
}

for (const id of ['accept', 'decline']) {
  $(id).addEventListener('click', () => {
    const { given, path } = offer;
    offer = undefined;
    $('offer').hidden = true;
    if (id === 'accept') settle(given, path);
    $('choose-files').focus();
  });
}

$('door').addEventListener('submit', (event) => {
  event.preventDefault();
  enter($('token').value.trim());
});
$('leave').addEventListener('click', () => {
  pauseAll();
  leave();
});
addEventListener('hashchange', arrive);
arrive();
