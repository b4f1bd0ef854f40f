// Runs the copy of a folder and reports its outcome. Closing the dialog cancels the copy.

import { Button, Meter, Name, Notice } from '../../components/basics.js';
import { Dialog, useClose } from '../../components/dialog.js';
import { Facts } from '../../components/layout.js';
import { toast } from '../../components/toasts.js';
import { messageOf } from '../../lib/api.js';
import { formatBytes, formatCount, plural } from '../../lib/format.js';
import { nameOf } from '../../lib/paths.js';
import { html, useEffect, useState } from '../../lib/preact.js';
import { refresh } from '../../lib/query.js';
import { linkTo } from '../../lib/router.js';
import { FailureList } from './batch.js';
import { CopyProgress, copyContents } from './copy.js';

const REDRAW_MS = 200;
const CANCELLED = 'The copy was cancelled. The files copied so far remain.';

/** @type {(props: { from: string, to: string }) => View} */
export const CopyProgressDialog = ({ from, to }) => {
  const close = useClose();
  const [progress] = useState(() => new CopyProgress());
  const [controller] = useState(() => new AbortController());
  const [outcome, setOutcome] = useState(/** @type {{ error?: unknown } | null} */ (null));
  const [, redraw] = useState({});
  useEffect(() => {
    const running = new AbortController();
    const timer = setInterval(() => redraw({}), REDRAW_MS);
    // The browser drives the copy, so it asks before the tab closes.
    addEventListener('beforeunload', (event) => event.preventDefault(), { signal: running.signal });
    copyContents(from, to, progress, controller.signal)
      .then(
        () => setOutcome({}),
        (error) => setOutcome({ error }),
      )
      .finally(() => {
        running.abort();
        clearInterval(timer);
        refresh();
      });
    return () => {
      if (!running.signal.aborted) toast(CANCELLED, 'bad');
      controller.abort();
    };
  }, []);

  const { files, bytes, skipped, failures, listed, finished, isFullyListed } = progress;
  const isCancelled = controller.signal.aborted;
  const status = () => {
    if (!outcome) {
      return html`<div class="stack tight">
        ${isFullyListed && html`<${Meter} tone="info" label="Copied" value=${finished} max=${listed} />`}
        <small
          >${formatCount(finished)} of ${!isFullyListed && 'at least '}${plural(listed, 'item')}. Keep this dialog
          open.</small
        >
      </div>`;
    }
    if (!outcome.error) return failures.count === 0 && html`<${Notice} tone="good">The folder was copied.<//>`;
    if (isCancelled) return html`<${Notice} tone="warn">${CANCELLED}<//>`;
    return html`<${Notice} tone="bad">The copy is incomplete. <${Name} text=${messageOf(outcome.error)} wrap /><//>`;
  };
  const facts = [
    ['To', html`<${Name} text=${to} />`],
    ['Copied', `${plural(files, 'file')}, ${formatBytes(bytes)}`],
    skipped > 0 && ['Skipped', plural(skipped, 'link or shared namespace', 'links or shared namespaces')],
  ];
  // One button stays in place, so that it keeps the focus when the copy ends.
  const footer = html`
    ${outcome && html`<${Button} href=${linkTo('files', to)}>Open the copy<//>`}
    <${Button}
      autofocus
      kind=${outcome && 'primary'}
      aria-busy=${!outcome && isCancelled}
      onClick=${outcome ? close : () => controller.abort()}
    >
      ${outcome ? 'Done' : 'Cancel'}
    <//>
  `;
  return html`
    <${Dialog} title=${html`Copy <${Name} text=${nameOf(from)} />`} footer=${footer}>
      <${Facts} items=${facts.filter(Boolean)} />
      ${status()}
      ${
        failures.count > 0 &&
        html`<${FailureList} title="${plural(failures.count, 'item')} could not be copied" failures=${failures} />`
      }
    <//>
  `;
};
