// The progress of uploads, in a panel that stays across views. The queue ends with the session.

import { Button, Icon, Meter, Name } from '../components/basics.js';
import { Dialog, openDialog } from '../components/dialog.js';
import { toast } from '../components/toasts.js';
import { formatBytes, formatCount, plural, visible } from '../lib/format.js';
import { nameOf, parentOf } from '../lib/paths.js';
import { html, useLayoutEffect, useRef, useState, useStore } from '../lib/preact.js';
import { refresh } from '../lib/query.js';
import { session } from '../lib/session.js';
import { batched, control, queue, settings, uploads } from '../lib/upload-queue.js';
import { confirmReplace } from './files/recovery.js';

/** @typedef {import('../lib/upload-queue.js').Upload} Upload */
/** @typedef {import('../lib/upload-queue.js').UploadState} UploadState */
/** @typedef {import('../components/basics.js').IconName} IconName */
/** @typedef {[action: Parameters<typeof control>[0], text: string, icon?: IconName]} Action */

const ROWS_MAX = 50;
const REFRESH_MS = 2000;

const refreshSoon = batched(refresh, REFRESH_MS);
settings.onStored = (isLast) => (isLast ? refresh() : refreshSoon());
settings.onNotAdded = (problem) => toast(problem, 'bad');
session.subscribe(() => {
  // The partial data stays on the server, so that the same identity can resume.
  for (const upload of queue.values()) upload.pause();
  queue.clear();
  uploads.set([]);
});

/** @type {Action} */
const PAUSE = ['pause', 'Pause', 'pause'];
/** @type {Action} */
const CANCEL = ['remove', 'Cancel', 'x'];

/**
 * Rows are sorted by `rank`, so that those that need the user come first.
 * @type {Record<UploadState, { rank: number, icon: IconName, tone: string, actions: Action[] }>}
 */
const STATES = {
  conflict: {
    rank: 0,
    icon: 'triangle-exclamation-point',
    tone: 'warn',
    actions: [
      ['replace', 'Replace'],
      ['skip', 'Skip'],
    ],
  },
  failed: {
    rank: 1,
    icon: 'circle-exclamation-point',
    tone: 'bad',
    actions: [['resume', 'Retry', 'refresh-cw'], CANCEL],
  },
  running: { rank: 2, icon: 'upload', tone: 'info', actions: [PAUSE, CANCEL] },
  paused: { rank: 2, icon: 'pause', tone: 'neutral', actions: [['resume', 'Resume', 'play'], CANCEL] },
  waiting: { rank: 2, icon: 'clock', tone: 'neutral', actions: [PAUSE, CANCEL] },
  done: { rank: 3, icon: 'circle-check', tone: 'good', actions: [] },
  skipped: { rank: 3, icon: 'ban', tone: 'neutral', actions: [] },
};

/**
 * @param {Upload} upload
 * @returns {string}
 */
function statusOf({ state, problem, sentBytes, path, file: { size } }) {
  const part = `${formatBytes(sentBytes)} of ${formatBytes(size)}`;
  if (problem) return problem;
  if (state === 'running') return sentBytes < size ? part : 'Finishing…';
  if (state === 'paused') return `Paused at ${part}`;
  if (state === 'done') return `${formatBytes(size)} in ${parentOf(path)}`;
  return state === 'skipped' ? 'Skipped' : `Waiting · ${formatBytes(size)}`;
}

/**
 * Like `control`, but asks before it replaces files that are not kept.
 * @type {typeof control}
 */
function act(action, chosen) {
  if (action !== 'replace') return control(action, chosen);
  const paths = chosen.map(({ existingPath }) => existingPath);
  // The user may have skipped a file while the server was asked.
  const undecided = () => chosen.filter(({ state }) => state === 'conflict');
  confirmReplace(paths, async () => control(action, undecided()));
}

/** @type {(upload: Upload) => View} */
const row = (upload) => {
  const { path, state, problem, sentBytes, file } = upload;
  const { icon, tone, actions } = STATES[state];
  const name = visible(nameOf(path));
  /** @type {(action: Action) => View} */
  const button = ([action, text, icon]) => {
    /** @type {(event: MouseEvent) => void} */
    const onClick = ({ detail }) => {
      // The rows move after the first click of a double click, so the second would replace another file.
      if (action !== 'replace' || detail < 2) act(action, [upload]);
    };
    const props = { kind: icon && 'quiet', icon, label: `${text} ${name}`, onClick };
    return html`<${Button} small ...${props}>${!icon && text}<//>`;
  };
  // Only the console's own text has several lines. A line break in a name is shown as a code.
  const lines = state === 'conflict' ? problem.split('\n') : [statusOf(upload)];
  const hasBar = state === 'running' || (state === 'paused' && sentBytes > 0);
  return html`
    <li key=${path} class=${tone} data-state=${state}>
      <${Icon} name=${icon} />
      <div class="stack tight">
        <${Name} text=${nameOf(path)} />
        ${hasBar && html`<${Meter} value=${sentBytes} max=${file.size} label=${name} tone=${tone} />`}
        <small class="stack">${lines.map((text) => html`<${Name} text=${text} wrap=${state !== 'done'} />`)}</small>
      </div>
      <div class="upload-actions">${actions.map(button)}</div>
    </li>
  `;
};

/** @type {() => View} */
const CancelDialog = () => {
  const cancel = async () => control('remove', uploads.value);
  return html`
    <${Dialog} title="Stop all uploads?" submit="Stop uploads" danger onSubmit=${cancel}>
      <p>Unfinished uploads are discarded. Files that are already uploaded are kept.</p>
    <//>
  `;
};

/**
 * Gives the style sheets the panel's height, so that a view can keep clear of it.
 * @type {(panel: HTMLElement) => () => void}
 */
function publishHeight(panel) {
  const { style } = document.documentElement;
  const observer = new ResizeObserver(() => style.setProperty('--upload-panel-height', `${panel.offsetHeight}px`));
  observer.observe(panel);
  return () => observer.disconnect();
}

/** @type {(props: { all: Upload[] }) => View} */
const Panel = ({ all }) => {
  const [isOpen, setOpen] = useState(true);
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useLayoutEffect(() => (element.current ? publishHeight(element.current) : undefined), []);
  /** @type {(...states: UploadState[]) => Upload[]} */
  const having = (...states) => all.filter(({ state }) => states.includes(state));
  const [active, paused, conflicts] = [having('waiting', 'running'), having('paused'), having('conflict')];
  const [failed, done, skipped] = [having('failed'), having('done'), having('skipped')];
  const counted = all.filter(({ state }) => state !== 'skipped');
  const sentBytes = counted.reduce((sum, upload) => sum + upload.sentBytes, 0);
  const totalBytes = counted.reduce((sum, { file }) => sum + file.size, 0);
  const isPending = active.length + paused.length + conflicts.length > 0;

  let title = done.length > 0 ? `${plural(done.length, 'file')} uploaded` : 'Nothing uploaded';
  if (active.length > 0) title = `Uploading ${plural(counted.length, 'file')}`;
  else if (paused.length > 0) title = 'Uploads paused';
  else if (conflicts.length > 0) title = 'Replace existing files?';
  else if (failed.length > 0) title = `${plural(failed.length, 'upload')} failed`;
  const details = [
    counted.length > Math.max(1, done.length) && `${formatCount(done.length)} of ${formatCount(counted.length)} done`,
    isPending ? `${formatBytes(sentBytes)} of ${formatBytes(totalBytes)}` : !failed.length && formatBytes(totalBytes),
    skipped.length > 0 && `${formatCount(skipped.length)} skipped`,
  ];

  const switchAll = active.length > 0 ? PAUSE : paused.length > 0 && STATES.paused.actions[0];
  const toggle =
    switchAll &&
    html`<${Button}
      kind="quiet"
      small
      icon=${switchAll[2]}
      label=${`${switchAll[1]} all`}
      onClick=${() => control(switchAll[0], active.length > 0 ? active : paused)}
    />`;
  const close = () => (isPending ? openDialog(html`<${CancelDialog} />`) : control('remove', all));
  /** @type {(text: string, chosen: Upload[], actions: Action[]) => View} */
  const bulk = (text, chosen, actions) =>
    chosen.length > (isOpen ? 1 : 0) &&
    html`<div class="upload-bulk">
      <span>${text}</span>
      ${actions.map(([action, verb]) => html`<${Button} small onClick=${() => act(action, chosen)}>${verb} all<//>`)}
    </div>`;
  // A button often disappears with the state that it changes, and the keyboard focus would be lost.
  const keepFocus = () => setTimeout(() => document.activeElement === document.body && element.current?.focus());
  const shown = isOpen ? all.toSorted((a, b) => STATES[a.state].rank - STATES[b.state].rank).slice(0, ROWS_MAX) : [];

  return html`
    <section class="upload-panel" aria-label="Uploads" tabindex="-1" ref=${element} onClick=${keepFocus}>
      <header>
        <div>
          <h2 aria-live="polite">${title}</h2>
          <small>${details.filter(Boolean).join(' · ')}</small>
        </div>
        ${toggle}
        <${Button}
          kind="quiet"
          small
          icon=${isOpen ? 'chevron-down' : 'chevron-up'}
          label=${isOpen ? 'Hide the files' : 'Show the files'}
          aria-expanded=${isOpen}
          onClick=${() => setOpen(!isOpen)}
        />
        <${Button}
          kind="quiet"
          small
          icon="x"
          label=${isPending ? 'Stop all uploads' : 'Close uploads'}
          onClick=${close}
        />
        ${
          isPending &&
          html`<${Meter}
            value=${sentBytes}
            max=${totalBytes}
            label="All uploads"
            tone=${active.length > 0 ? 'info' : 'neutral'}
          />`
        }
      </header>
      ${bulk(plural(conflicts.length, 'file exists', 'files exist'), conflicts, STATES.conflict.actions)}
      ${bulk(`${formatCount(failed.length)} failed`, failed, [['resume', 'Retry']])}
      ${
        isOpen &&
        html`<ul>
          ${shown.map(row)}
          ${all.length > ROWS_MAX && html`<li class="muted">and ${plural(all.length - ROWS_MAX, 'more file')}</li>`}
        </ul>`
      }
    </section>
  `;
};

/** @type {() => View} */
export const UploadPanel = () => {
  const all = useStore(uploads);
  return all.length > 0 && html`<${Panel} all=${all} />`;
};
