// The button that chooses files or a folder to upload.

import { Menu } from '../../components/menu.js';
import { html, useRef } from '../../lib/preact.js';
import { uploadFiles } from '../../lib/upload-queue.js';

/** @type {(props: { folder: string }) => View} */
export const UploadButton = ({ folder }) => {
  const files = useRef(/** @type {HTMLInputElement | null} */ (null));
  const tree = useRef(/** @type {HTMLInputElement | null} */ (null));
  /** @type {(event: On<HTMLInputElement>) => void} */
  const upload = ({ currentTarget: input }) => {
    uploadFiles(folder, [...(input.files ?? [])]);
    // Choosing the same files again must count as a change.
    input.value = '';
  };
  const items = [
    { text: 'Upload files', icon: 'file', run: () => files.current?.click() },
    { text: 'Upload a folder', icon: 'folder', run: () => tree.current?.click() },
  ];
  return html`
    <${Menu} label="Upload" button=${{ kind: 'primary', icon: 'upload' }} items=${items} />
    <input ref=${files} type="file" multiple hidden onChange=${upload} />
    <input ref=${tree} type="file" webkitdirectory hidden onChange=${upload} />
  `;
};
