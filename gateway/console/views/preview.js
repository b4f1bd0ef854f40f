// A file's content and details. Stored content never runs in this origin: HTML is shown as text, SVG as an image, and
// PDF in the browser's own viewer.
//
// A preview adds one history entry with the address of the view below it. Back therefore closes the preview without
// reloading the view, and closing it in another way steps back too. Forward does not reopen it.
//
// A tenant's link policy can shorten presigned URLs. If a player fails after its URL has expired, the console creates a
// new URL and resumes at the same position.

import { Badge, Button, Name } from '../components/basics.js';
import { Dialog, openDialog } from '../components/dialog.js';
import { Facts } from '../components/layout.js';
import { Empty, loaded } from '../components/states.js';
import { call } from '../lib/api.js';
import { download } from '../lib/download.js';
import { loadContent, loadDetails } from '../lib/file-content.js';
import { capitalize, formatBytes, formatTime, plural, visible } from '../lib/format.js';
import { parentOf, pathOf, splitAddress } from '../lib/paths.js';
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState } from '../lib/preact.js';
import { useQuery } from '../lib/query.js';
import { me } from '../lib/session.js';
import { TextPreview } from './preview-text.js';
import { ShareDialog } from './share-dialog.js';

/** @typedef {import('../lib/file-content.js').Content} Content */
/** @typedef {import('../lib/file-content.js').Details} Details */

/**
 * Like `useQuery`, but a result survives `refresh()`, which would otherwise restart a video and create another URL.
 * @template T
 * @param {(signal: AbortSignal) => Promise<T>} load
 * @returns {import('../lib/query.js').Query<T>}
 */
function useOnce(load) {
  const controller = useMemo(() => new AbortController(), []);
  const result = useRef(/** @type {Promise<T> | null} */ (null));
  useEffect(() => () => controller.abort(), []);
  return useQuery(() => {
    if (!result.current) {
      result.current = load(controller.signal);
      result.current.catch(() => (result.current = null));
    }
    return result.current;
  }, []);
}

/**
 * A tenant's link policy can make a URL expire during playback. `onExpired` then receives the player's position.
 * @type {(props: { name: string, size: number, content: Content, startS: number,
 *   onExpired: (positionS: number) => void }) => View}
 */
const Viewer = ({ name, size, content, startS, onExpired }) => {
  const [hasFailed, setFailed] = useState(false);
  if (content.kind === 'empty') return html`<${Empty} icon="file" title="This file is empty" />`;
  if (content.kind === 'other' || hasFailed) {
    const reason = hasFailed ? 'The browser could not open this file.' : 'This type of file cannot be shown here.';
    return html`<${Empty} icon="file" title="No preview">${reason}<//>`;
  }
  if ('text' in content) {
    return html`<${TextPreview} text=${content.text} size=${size} isTable=${content.kind === 'table'} />`;
  }
  // The gateway fixes the response's type. Browsers show no PDF in a frame with the `sandbox` attribute.
  if (content.kind === 'pdf') return html`<iframe src="${content.url}#navpanes=0&view=FitH" title=${visible(name)} />`;
  if (content.kind === 'image')
    return html`<img src=${content.url} onError=${() => setFailed(true)} alt=${visible(name)} />`;
  /** @type {(event: On<HTMLMediaElement>) => void} */
  const fail = ({ currentTarget: { currentTime } }) => {
    const positionS = Math.floor(currentTime);
    // Without the need for progress, a damaged file and a wrong clock would create URLs without end.
    const hasMoved = positionS > 0 && positionS !== startS;
    if (hasMoved && Date.now() >= (content.expiresMs ?? Infinity)) onExpired(positionS);
    else setFailed(true);
  };
  const source = { src: `${content.url}#t=${startS}`, autoplay: startS > 0, onError: fail };
  return html`<${content.kind} ...${source} controls playsinline preload="metadata" aria-label=${visible(name)} />`;
};

/** @type {(props: { entry: Api.Entry, details: Details }) => View} Other properties go to the `Viewer`. */
const Stage = ({ entry, details, ...rest }) => {
  const query = useOnce((signal) => loadContent(pathOf(entry), details, signal));
  return html`<div class="preview-stage">
    ${loaded(
      query,
      (content) => html`<${Viewer} name=${entry.name} size=${details.size} content=${content} ...${rest} />`,
    )}
  </div>`;
};

/** @type {(props: { path: string, details: Details, tier?: Api.Tier }) => View} */
const Attributes = ({ path, details: { size, content_type: type, modified, etag, metadata }, tier }) => {
  /** @type {(text: string) => View} */
  const name = (text) => html`<${Name} text=${text} wrap />`;
  const { source, original } = splitAddress(path);
  const items = [
    ['Size', html`<span title=${plural(size, 'byte')}>${formatBytes(size)}</span>`],
    type && ['Type', name(type)],
    ['Modified', formatTime(modified)],
    ['Folder', name(parentOf(original))],
    source && !source.startsWith('trash=') && ['Snapshot', name(source)],
    tier && ['Tier', html`<${Badge} tone=${tier}>${capitalize(tier)}<//>`],
    etag && ['ETag', html`<span class="mono">${name(etag.replace(/^W\/|"/g, ''))}</span>`],
  ];
  return html`
    <aside class="stack" tabindex="0" aria-label="Details">
      <h3>Details</h3>
      <${Facts} items=${items.filter(Boolean)} />
      ${
        metadata.length > 0 &&
        html`<h3>Metadata</h3>
          <${Facts} items=${metadata.map((pair) => pair.map(name))} />`
      }
    </aside>
  `;
};

/** @type {(props: { entry: Api.Entry }) => View} */
const Body = ({ entry }) => {
  const path = pathOf(entry);
  const [startS, setStartS] = useState(0);
  const details = useOnce((signal) => loadDetails(entry, signal));
  const tier = useOnce(async (signal) => {
    return me().administrator ? (await call('GET tiers/file', { query: { path }, signal })).tier : undefined;
  });
  /** @type {(details: Details) => View} */
  const body = (details) => html`
    <${Stage} key=${startS} entry=${entry} details=${details} startS=${startS} onExpired=${setStartS} />
    <${Attributes} path=${path} details=${details} tier=${tier.data} />
  `;
  return html`<div class="preview">${loaded(details, body)}</div>`;
};

/**
 * Whether the arrow keys already have a use there: a player seeks, and a wide table scrolls.
 * @type {(target: EventTarget | null) => boolean}
 */
const usesArrows = (target) =>
  target instanceof HTMLMediaElement ||
  (target instanceof Element && target.matches('.sheet') && target.scrollWidth > target.clientWidth);

/** @type {(props: { index: number, count: number, onChange: (index: number) => void }) => View} */
const Stepper = ({ index, count, onChange }) => {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  /** @type {(step: number) => void} */
  const move = (step) => onChange(Math.max(0, Math.min(count - 1, index + step)));
  useLayoutEffect(() => {
    /** @type {(event: KeyboardEvent) => void} */
    const press = (event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      const isOnTop = [...document.querySelectorAll('dialog')].at(-1)?.contains(element.current);
      const isModified = event.altKey || event.ctrlKey || event.metaKey || event.shiftKey;
      if (step && isOnTop && !isModified && !usesArrows(event.target)) move(step);
    };
    // The focus leaves the dialog when the focused content is replaced.
    addEventListener('keydown', press);
    return () => removeEventListener('keydown', press);
  });
  return html`
    <div class="preview-stepper line" ref=${element}>
      <${Button} icon="chevron-left" label="Previous file" aria-disabled=${index === 0} onClick=${() => move(-1)} />
      <small role="status">${index + 1} of ${count}</small>
      <${Button} icon="chevron-right" label="Next file" aria-disabled=${index === count - 1} onClick=${() => move(1)} />
    </div>
  `;
};

/**
 * The arrow keys move through the files among `siblings`.
 * @type {(props: { entry: Api.Entry, siblings?: Api.Entry[] }) => View}
 */
export const Preview = ({ entry: first, siblings = [] }) => {
  const files = siblings.filter(({ type }) => type === 'file');
  const [index, setIndex] = useState(files.findIndex(({ path }) => path === first.path));
  const entry = files[index] ?? first;
  const path = pathOf(entry);
  const share = () => openDialog(html`<${ShareDialog} path=${entry.target ? `/${entry.target}` : path} />`);
  const footer = html`
    ${files.length > 1 && html`<${Stepper} index=${index} count=${files.length} onChange=${setIndex} />`}
    ${!splitAddress(path).source && html`<${Button} icon="share-2" onClick=${share}>Share<//>`}
    <${Button} kind="primary" icon="download" onClick=${() => download(path)}>Download<//>
  `;
  return html`
    <${Dialog} size="full" title=${html`<${Name} text=${entry.name} />`} footer=${footer}>
      <${Body} key=${path} entry=${entry} />
    <//>
  `;
};
