// Uploads files that are dropped anywhere on the page.

import { Name } from '../../components/basics.js';
import { Empty } from '../../components/states.js';
import { html, useLayoutEffect, useState } from '../../lib/preact.js';
import { uploadDropped } from '../../lib/upload-queue.js';
import { titleOf } from './breadcrumbs.js';

/** @type {(props: { folder: string, canWrite: boolean }) => View} */
export const DropZone = ({ folder, canWrite }) => {
  const [isOver, setOver] = useState(false);
  useLayoutEffect(() => {
    const controller = new AbortController();
    // Each element under the pointer sends its own enter and leave events.
    let depth = 0;
    /** @type {(event: DragEvent) => void} */
    const handle = (event) => {
      const { type, dataTransfer } = event;
      if (!dataTransfer?.types.includes('Files')) return;
      // Otherwise the browser would open the dropped file.
      event.preventDefault();
      if (type === 'dragenter') depth++;
      if (type === 'dragleave') depth = Math.max(0, depth - 1);
      if (type === 'drop') depth = 0;
      const isCovered = document.querySelector('dialog[open]') !== null;
      const isAccepted = canWrite && !isCovered;
      setOver(depth > 0 && !isCovered);
      if (type === 'dragover') dataTransfer.dropEffect = isAccepted ? 'copy' : 'none';
      if (type === 'drop' && isAccepted) uploadDropped(folder, dataTransfer);
    };
    for (const type of /** @type {const} */ (['dragenter', 'dragover', 'dragleave', 'drop'])) {
      addEventListener(type, handle, { signal: controller.signal });
    }
    return () => controller.abort();
  }, [folder, canWrite]);
  if (!isOver) return null;
  const message = canWrite
    ? html`<${Empty} icon="upload" title="Drop to upload">to <${Name} text=${titleOf(folder)} wrap /><//>`
    : html`<${Empty} icon="lock" title="You cannot upload to this folder" />`;
  return html`<div class="drop-zone ${canWrite ? 'info' : 'neutral'}">${message}</div>`;
};
