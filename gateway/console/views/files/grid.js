// A page of a folder as tiles with thumbnails, and the choice between it and the list.

import { Button, Choice, Icon } from '../../components/basics.js';
import { html, useLayoutEffect, useMemo, useRef, useState, useStore } from '../../lib/preact.js';
import { load, save } from '../../lib/storage.js';
import { ThumbnailLoader, isPhoto, thumbnailKey } from '../../lib/thumbnails.js';
import { entryLink, menuCell, nameCell } from './columns.js';
import { iconOf } from './entries.js';

/** A folder with fewer photos opens as a list. */
const GRID_PHOTOS_MIN = 4;
const LAYOUTS = [
  ['list', 'List'],
  ['grid', 'Grid'],
];

/**
 * Photos are shown as a grid if they are most of the entries, unless the user's last choice was the list.
 * @param {Api.Entry[]} entries
 * @returns {{ isGrid: boolean, layoutSwitch: View }}
 */
export function useLayout(entries) {
  const [chosen, setChosen] = useState(load('localStorage', 'layout') === 'list' ? 'list' : '');
  const photos = entries.filter(isPhoto).length;
  const isAlbum = photos >= GRID_PHOTOS_MIN && photos > entries.length / 2;
  const layout = chosen || (isAlbum ? 'grid' : 'list');
  /** @type {(value: string) => void} */
  const choose = (value) => {
    save('localStorage', 'layout', value);
    setChosen(value);
  };
  const layoutSwitch = html`<${Choice} label="Layout" options=${LAYOUTS} value=${layout} onChange=${choose} />`;
  return { isGrid: photos > 0 && layout === 'grid', layoutSwitch: photos > 0 && layoutSwitch };
}

/** @type {(props: { entry: Api.Entry, siblings?: Api.Entry[], loader: ThumbnailLoader }) => View} */
const Thumbnail = ({ entry, siblings, loader }) => {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const [url, setUrl] = useState(/** @type {string | null} */ (null));
  useLayoutEffect(() => {
    const link = element.current;
    if (!link) return;
    loader.watch(link, entry, setUrl);
    return () => loader.unwatch(link);
  }, []);
  // Keyboards and screen readers use the name below, which is the same link.
  return html`<a class="thumbnail" ref=${element} tabindex="-1" aria-hidden="true" ...${entryLink(entry, siblings)}>
    ${url ? html`<img src=${url} alt="" draggable=${false} />` : html`<${Icon} name=${iconOf(entry)} />`}
  </a>`;
};

/**
 * @type {(props: { entries: Api.Entry[], list: import('./columns.js').List,
 *   selection: import('../../components/table.js').Column<Api.Entry> }) => View}
 */
export const Grid = ({ entries, list, selection }) => {
  const loader = useMemo(() => new ThumbnailLoader(), []);
  const isPaused = useStore(loader.isPaused);
  useLayoutEffect(() => () => loader.stop(), []);
  /** @type {(entry: Api.Entry) => View} */
  const tile = (entry) => html`
    <li key=${thumbnailKey(entry)}>
      <${Thumbnail} entry=${entry} siblings=${list.shown} loader=${loader} />
      ${selection.cell(entry)} ${nameCell(entry, list)} ${menuCell(entry, list)}
    </li>
  `;
  return html`
    <label class="line tiles-select">${selection.title}Select all on this page</label>
    <ul class="tiles" aria-label="Files">
      ${entries.map(tile)}
    </ul>
    ${
      isPaused &&
      html`<div class="list-note tiles-paused">
        <span role="status">Loading has paused to save data.</span>
        <${Button} small onClick=${() => loader.resume()}>Load more photos<//>
      </div>`
    }
  `;
};
