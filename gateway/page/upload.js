// Browser upload page. It shows the progress of the upload queue, which it shares with the console.
// File names are always inserted as text, never as HTML.

import { call, messageOf, send, signOut as revokeSignIn } from './console/lib/api.js';
import { enteredFolder, enteredName } from './console/lib/entered.js';
import { formatBytes, formatDuration, plural } from './console/lib/format.js';
import { nameOf, parentOf } from './console/lib/paths.js';
import { IRREVERSIBLE, UNKNOWN_RECOVERY, loadRecovery } from './console/lib/recovery.js';
import { endSession, session, signOutReason, startSession } from './console/lib/session.js';
import { load, save } from './console/lib/storage.js';
import { control, queue, resumeInterrupted, settings, uploadDropped, uploadFiles, uploads } from './console/lib/upload-queue.js';
import { unfinishedUploads } from './console/lib/upload-transport.js';

/** Downloads are buffered in memory, so their size is limited. */
const DOWNLOAD_BYTES_MAX = 256 * 2 ** 20;
/** Redraw interval. Redraws are batched so that they do not slow down thousands of small uploads. */
const DRAW_MS = 250;

const $ = (id) => document.getElementById(id);
/** The row of each upload that has been drawn. */
const rows = new Map();
/** The `whoami` response for the most recently accepted token. */
let identity = {};
/** The token and path from a link, awaiting the user's confirmation. */
let pendingLink;
/** The destination as it was last set, whose names are not trimmed again. */
let knownFolder = '';

Object.assign(settings, {
  concurrency: 4,
  keepsFinished: true,
  conflictPolicy: () => $('policy').value,
  onNotAdded: (problem) => Object.assign($('add-problem'), { textContent: problem }),
});

/* Text formatting. */

/** Formats the transfer rate and the estimated time remaining. */
function formatRate(speed, remainingBytes) {
  if (speed <= 100 || remainingBytes <= 0) return '';
  return ` · ${formatBytes(speed)}/s · ${formatDuration(Math.ceil(remainingBytes / speed) * 1000)} left`;
}

/** Quotes text for a POSIX shell. */
const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;

/** Announces text to screen readers. */
const announce = (text) => Object.assign($('announcement'), { textContent: text });

/* The list of uploads. */

/** The actions available in each state, by button label. */
const ACTIONS = {
  waiting: { Pause: 'pause', Cancel: 'remove' },
  running: { Pause: 'pause', Cancel: 'remove' },
  paused: { Resume: 'resume', Cancel: 'remove' },
  conflict: { Replace: 'replace', Skip: 'skip' },
  failed: { Retry: 'resume', Cancel: 'remove' },
  done: { Download: 'download' },
  skipped: { 'Replace it': 'replace' },
};
/** The CSS classes that differ from the state's name. */
const CLASSES = { conflict: 'asking', done: 'stored' };

const inStates = (...states) => [...queue.values()].filter(({ state }) => states.includes(state));

class Row {
  element = $('row').content.firstElementChild.cloneNode(true);
  speed = 0;
  sentAtLastDraw = 0;

  constructor(upload) {
    this.upload = upload;
    this.part('.folder').textContent = parentOf(upload.path);
    this.part('.file').textContent = nameOf(upload.path);
    this.part('progress').ariaLabel = upload.path;
    $('list').append(this.element);
  }

  part(selector) {
    return this.element.querySelector(selector);
  }

  measureSpeed(seconds) {
    const { state, sentBytes } = this.upload;
    // The first progress of a resumed upload is the server's offset, not data that was just sent.
    const speed = this.sentAtLastDraw ? Math.max(0, sentBytes - this.sentAtLastDraw) / seconds : 0;
    // A moving average keeps the displayed rate steady enough to read.
    this.speed = state !== 'running' ? 0 : this.speed ? this.speed * 0.9 + speed * 0.1 : speed;
    this.sentAtLastDraw = sentBytes;
  }

  draw() {
    const { state, sentBytes, problem, path, file: { size } } = this.upload;
    const snapshot = `${state} ${sentBytes} ${problem}`;
    if (state !== 'running' && snapshot === this.drawn) return;
    this.drawn = snapshot;
    const part = `${formatBytes(sentBytes)} of ${formatBytes(size)}`;
    const label = {
      waiting: formatBytes(size),
      running: sentBytes < size ? part + formatRate(this.speed, size - sentBytes) : 'Sent; waiting for the server to finish',
      paused: `Paused at ${part}`,
      done: `Stored · ${formatBytes(size)}${size > DOWNLOAD_BYTES_MAX ? ` · hay get ${quoted(path)}` : ''}`,
      skipped: 'Skipped: there is a file of this name already.',
    };
    const text = problem.replace('\n', ', ') || label[state];
    this.part('progress').value = size ? sentBytes / size : 0;
    this.part('.state').textContent = text;
    this.element.className = state === 'running' && problem ? 'running retrying' : (CLASSES[state] ?? state);
    if (this.drawnState === state) return;
    this.drawnState = state;
    this.drawActions(state === 'done' && size > DOWNLOAD_BYTES_MAX ? {} : ACTIONS[state]);
    if (state === 'failed') announce(`${path}: ${text}`);
    if (state === 'conflict') announce(`${path}: ${text}. Replace or skip?`);
  }

  drawActions(available) {
    const actions = this.part('.actions');
    const hadFocus = actions.contains(document.activeElement);
    actions.replaceChildren(...Object.entries(available).map(([label, action]) => {
      const button = document.createElement('button');
      Object.assign(button, { type: 'button', textContent: label, ariaLabel: `${label} ${this.upload.path}` });
      button.addEventListener('click', () => (action === 'download' ? this.download() : this.act(action)));
      return button;
    }));
    if (hadFocus) (actions.querySelector('button') ?? this.element).focus();
  }

  act(action) {
    if (action === 'remove') {
      const neighbour = this.element.nextElementSibling ?? this.element.previousElementSibling;
      (neighbour?.querySelector('button') ?? $('choose-files')).focus();
    }
    control(action, [this.upload]);
    draw();
  }

  async download() {
    const { path } = this.upload;
    this.part('.state').textContent = 'Downloading …';
    try {
      const response = await send('GET files/{path}', { params: { path } });
      // Use a generic type so that the browser saves the content and never renders it.
      const href = URL.createObjectURL(new Blob([await response.arrayBuffer()], { type: 'application/octet-stream' }));
      Object.assign(document.createElement('a'), { href, download: nameOf(path) }).click();
      setTimeout(() => URL.revokeObjectURL(href), 60_000);
      this.drawn = '';
      this.draw();
    } catch (error) {
      this.part('.state').textContent = messageOf(error);
    }
  }
}

function drawTotals() {
  const included = [...queue.values()].filter(({ state }) => state !== 'skipped');
  const sum = (valueOf) => included.reduce((sum, upload) => sum + valueOf(upload), 0);
  const [size, sent] = [sum(({ file }) => file.size), sum(({ sentBytes }) => sentBytes)];
  const [stored, asking, failed] = ['done', 'conflict', 'failed'].map((state) => inStates(state).length);
  const label = [`${stored} of ${plural(included.length, 'file')} stored`];
  if (asking) label.push(`${asking} awaiting a decision`);
  if (failed) label.push(`${failed} failed`);
  const rate = formatRate(sum((upload) => rows.get(upload).speed), size - sent);
  $('transfers').hidden = !queue.size;
  $('summary').textContent = label.join(' · ');
  $('total-bytes').textContent = `${formatBytes(sent)} of ${formatBytes(size)}${rate}`;
  $('total-progress').value = size ? sent / size : Number(stored === included.length);
  $('pause-all').hidden = !inStates('waiting', 'running').length;
  $('resume-all').hidden = !inStates('paused', 'failed').length;
  $('clear').hidden = !inStates('done', 'skipped').length;
}

/** The files that the notice about replacing describes, and the policy at that time. */
let noticeSubject = '';
/** The paths that the notice on the page covers. */
let noticedPaths = new Set();
let [drawnAt, hasChanged] = [0, false];
uploads.subscribe(() => (hasChanged = true));

/** A row offers to replace its file only below the finished notice, whose arrival would move the buttons. */
const awaitsNotice = ({ state, existingPath }) => ['conflict', 'skipped'].includes(state) && !noticedPaths.has(existingPath);

/** Warns if the user can replace a file that may not be kept. */
async function drawReplaceNotice() {
  const paths = inStates('conflict', 'skipped').map(({ existingPath }) => existingPath);
  const subject = [$('policy').value, ...paths].join('\0');
  if (subject === noticeSubject) return;
  noticeSubject = subject;
  // Files that are yet to be added can go anywhere.
  const recovery = $('policy').value === 'replace' ? UNKNOWN_RECOVERY : paths.length > 0 && (await loadRecovery('replace', paths));
  if (subject !== noticeSubject) return;
  const warnings = { lost: `${IRREVERSIBLE} ${recovery.text}`, unknown: recovery.text };
  const warning = warnings[recovery.outcome];
  $('replace-notice').textContent = warning ? `Before you replace a file: ${warning}` : '';
  noticedPaths = new Set(paths);
  hasChanged = true;
}

/** Redraws the rows and the totals, if an upload has changed or is running. */
function draw() {
  if (!hasChanged && !inStates('running').length) return;
  hasChanged = false;
  const seconds = (performance.now() - drawnAt) / 1000;
  const isDue = seconds >= DRAW_MS / 1000;
  if (isDue) drawnAt = performance.now();
  for (const [upload, row] of rows) {
    if (queue.get(upload.path) === upload) continue;
    row.element.remove();
    rows.delete(upload);
  }
  for (const upload of queue.values()) {
    if (!rows.has(upload)) rows.set(upload, new Row(upload));
    if (isDue) rows.get(upload).measureSpeed(seconds);
    if (!awaitsNotice(upload)) rows.get(upload).draw();
  }
  drawTotals();
  drawReplaceNotice();
  showUnfinished();
  if (!queue.size || inStates('waiting', 'running', 'conflict').length) return;
  const [stored, rest] = [inStates('done').length, inStates('paused', 'failed')];
  announce(`${plural(stored, 'file')} stored${rest.length ? `, ${rest.length} not` : ''}. ${rest.at(-1)?.problem ?? ''}`);
}
setInterval(draw, DRAW_MS);

/* Adding files. */

function setFolder(path) {
  knownFolder = path;
  $('folder').value = path;
  save('sessionStorage', 'folder', path);
  $('destination-owner').textContent = describeOwner(path, identity);
}

async function destination() {
  const { value } = $('folder');
  const folder = value.trim() ? await enteredFolder(value, knownFolder) : '/';
  // The browser would resolve these segments in the URL, and the request could reach another endpoint.
  if (/\/\.\.?\//.test(folder)) throw new Error('A folder name cannot be “.” or “..”.');
  return folder;
}

/** Calls `upload` with the selected destination folder and `source`. */
function add(upload, source) {
  $('add-problem').textContent = '';
  upload(destination(), source);
}

for (const [button, input] of [['choose-files', 'files'], ['choose-folder', 'directory']]) {
  $(button).addEventListener('click', () => $(input).click());
  $(input).addEventListener('change', ({ target }) => {
    add(uploadFiles, target.files);
    // Reset the input so that the same files can be selected again.
    target.value = '';
  });
}
$('choose-folder').hidden = !('webkitdirectory' in HTMLInputElement.prototype);

const hasFiles = ({ dataTransfer }) => dataTransfer.types.includes('Files');
addEventListener('dragover', (event) => {
  if (!hasFiles(event)) return;
  event.preventDefault();
  $('drop-zone').classList.add('over');
});
addEventListener('dragleave', ({ relatedTarget }) => {
  if (!relatedTarget) $('drop-zone').classList.remove('over');
});
addEventListener('drop', (event) => {
  if (!hasFiles(event)) return;
  event.preventDefault();
  $('drop-zone').classList.remove('over');
  if (!$('uploader').hidden) add(uploadDropped, event.dataTransfer);
});

$('folder').addEventListener('change', async ({ target }) => {
  const typed = target.value;
  // Adding files repeats the check, and reports a failure.
  const path = await enteredName(typed, '/', knownFolder).catch(() => null);
  if (path !== null && target.value === typed) setFolder(path);
});
$('folder').addEventListener('input', () => {
  $('destination-owner').textContent = describeOwner($('folder').value, identity);
});
$('policy').addEventListener('change', ({ target }) => target.value !== 'ask' && control(target.value, inStates('conflict')));
$('policy').addEventListener('change', drawReplaceNotice);
$('pause-all').addEventListener('click', () => control('pause', inStates('waiting', 'running')));
$('resume-all').addEventListener('click', () => control('resume', inStates('paused', 'failed')));
$('clear').addEventListener('click', () => {
  control('remove', inStates('done', 'skipped'));
  draw();
  $('choose-files').focus();
});
addEventListener('online', resumeInterrupted);

/* Unfinished uploads from earlier visits. */

const unfinished = () => (session.value ? unfinishedUploads(session.value).filter(({ path }) => !queue.has(path)) : []);

function showUnfinished() {
  const paths = unfinished().map(({ path }) => path);
  $('unfinished').hidden = !paths.length;
  const shown = paths.slice(0, 10);
  if (paths.length > shown.length) shown.push(`and ${plural(paths.length - shown.length, 'file')} more`);
  const line = (text) => Object.assign(document.createElement('li'), { textContent: text });
  $('unfinished-list').replaceChildren(...shown.map(line));
}

$('discard-unfinished').addEventListener('click', () => {
  unfinished().forEach(({ discard }) => discard());
  showUnfinished();
  $('choose-files').focus();
});

/* Authentication. */

/** Returns the identity that a token belongs to. */
async function fetchIdentity(token) {
  if (!/^[\x21-\x7e]+$/.test(token)) throw new Error('A token cannot contain spaces or special characters.');
  return call('GET whoami', { token });
}

/** Describes the tenant or shared namespace that owns files uploaded to `folder`. */
function describeOwner(folder, { tenant_name: tenant }) {
  const [first = '', second] = folder.split('/').filter(Boolean);
  if (first.startsWith('tenant:')) return `tenant ${first.slice('tenant:'.length)}`;
  return first === 'shared' && second ? `the shared namespace ${second}` : `tenant ${tenant}`;
}

async function signIn(token) {
  $('sign-in-problem').textContent = '';
  try {
    const me = await fetchIdentity(token);
    // Files queued for one tenant must not go to another, either now or by an automatic retry when the
    // browser comes back online.
    if (identity.tenant && identity.tenant !== me.tenant) {
      control('pause', inStates('waiting', 'running', 'conflict'));
      inStates('failed').forEach((upload) => Object.assign(upload, { isInterrupted: false }));
    }
    identity = me;
    startSession({ token, me, isPrivate: true });
    $('token').value = '';
    $('identity').textContent = identity.user ? `${identity.user} of ${identity.tenant_name}` : `Tenant ${identity.tenant_name}`;
    $('destination-owner').textContent = describeOwner($('folder').value, identity);
    for (const [id, hidden] of [['sign-in', true], ['account', false], ['uploader', false]]) $(id).hidden = hidden;
    $('choose-files').focus();
    showUnfinished();
  } catch (error) {
    signOut(messageOf(error));
    if (error.status !== 401) $('token').value = token;
  }
}

function showSignIn() {
  $('sign-in').hidden = false;
  $('account').hidden = true;
  $('sign-in-problem').textContent = signOutReason.value;
  $('token').focus();
}

/** Signs out and prompts for another token, showing `reason`. */
function signOut(reason = '') {
  endSession(reason);
  showSignIn();
}

// Active uploads continue with the next token. The API client ends the session when the server rejects one.
session.subscribe(() => {
  control('resume', inStates('waiting', 'running'));
  if (!session.value) showSignIn();
});

/** Sets the destination folder to `path` and signs in with the token `candidate`. */
function applySettings(candidate, path) {
  if (path) setFolder(path);
  if (!candidate) signOut();
  else if (candidate !== session.value?.token) signIn(candidate);
}

/** Reads `#token=…&path=…` and removes it from the URL, so that the token is not displayed or shared. */
function readLink() {
  const link = new URLSearchParams(location.hash.slice(1));
  if (link.size) history.replaceState(null, '', location.pathname + location.search);
  const [currentToken, folder] = [session.value?.token ?? load('sessionStorage', 'token'), load('sessionStorage', 'folder')];
  const [candidate, path] = [link.get('token') ?? currentToken, link.get('path') ?? folder];
  if (!currentToken || (candidate === currentToken && path === folder)) {
    applySettings(candidate, path);
    return;
  }
  // Links are untrusted. If the tab already has a token, keep it and the folder until the user confirms.
  applySettings(currentToken, folder);
  confirmLink({ candidate, path });
}

async function confirmLink(link) {
  pendingLink = link;
  const folder = link.path || '/';
  let owner = 'an unknown account';
  try {
    owner = describeOwner(folder, await fetchIdentity(link.candidate));
  } catch { /* Keep the default description. */ }
  if (pendingLink !== link) return;
  $('link-destination').textContent = `${owner}, into the folder ${folder}`;
  $('link-prompt').hidden = false;
  $('decline').focus();
}

for (const id of ['accept', 'decline']) {
  $(id).addEventListener('click', () => {
    const { candidate, path } = pendingLink;
    pendingLink = undefined;
    $('link-prompt').hidden = true;
    if (id === 'accept') applySettings(candidate, path);
    $('choose-files').focus();
  });
}

$('sign-in').addEventListener('submit', (event) => {
  event.preventDefault();
  signIn($('token').value.trim());
});
$('sign-out').addEventListener('click', () => {
  control('pause', inStates('waiting', 'running'));
  revokeSignIn().then(() => session.value || showSignIn());
});
addEventListener('hashchange', readLink);
readLink();
