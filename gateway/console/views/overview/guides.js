// Instructions for the problems that must be solved outside the console.

import { CopyField } from '../../components/copy-field.js';
import { Dialog } from '../../components/dialog.js';
import { html } from '../../lib/preact.js';
import { Message } from './message.js';

/** @typedef {{ title: string, steps: [text: string, command?: string][], page: string }} Guide */

/** @satisfies {Record<string, Guide>} */
export const GUIDES = {
  backups: {
    title: 'Back up the metadata',
    steps: [
      ['Add this option to `hay server`, or to every gateway, and restart it.', '--backup-every 1d'],
      ['To take a backup now, run:', 'hay filer backup --into-volumes'],
      ['Keep copies of `cluster.key` and of any master key on another machine.'],
    ],
    page: 'operations/backup.md',
  },
  overdue: {
    title: 'Catch up on backups',
    steps: [
      ['Take a backup now. If it fails, the error gives the cause.', 'hay filer backup --into-volumes'],
      ['Check that it is listed.', 'hay filer backup --list'],
    ],
    page: 'operations/backup.md',
  },
  offsite: {
    title: 'Check the off-site copy',
    steps: [
      ['Show the newest recovery point and any error.', 'hay offsite status'],
      ['Check that every filer can reach the bucket and has its credentials. Filers retry automatically.'],
      ['Follow the jobs `offsite-shipping` and `offsite-fetch`.', 'hay job list'],
    ],
    page: 'operations/backup.md',
  },
  quorum: {
    title: 'Restore service',
    steps: [
      ['Find the masters and filers that do not respond.', 'hay cluster status'],
      ['Start them, or restore the network between them. Each group needs a majority of its members.'],
      ['If a majority is permanently lost, follow the disaster recovery guide.'],
    ],
    page: 'operations/troubleshooting.md',
  },
  space: {
    title: 'Free disk space',
    steps: [
      ['Add a volume server, enlarge the disk or delete files. Writes resume automatically.'],
      ['Deleted files are kept for a grace period. After it, reclaim their space:', 'hay volume compact --all --wait'],
    ],
    page: 'operations/disks.md',
  },
  tiers: {
    title: 'Set up tiers',
    steps: [
      [
        'Add these options to `hay server`, with your own directory and size.',
        '--warm-dir /mnt/hdd --warm-max-size 4TB',
      ],
      ['To move long-idle data to a bucket, also add:', '--cold-url s3://BUCKET/PREFIX'],
      ['Restart the server. A cluster is configured on its volume servers and masters instead.'],
    ],
    page: 'operations/tiers.md',
  },
  unreadable: {
    title: 'Recover unreadable data',
    steps: [
      ['Bring back the servers, disks or master keys that the warnings name.'],
      ['List the files that are affected.', 'hay lost --all'],
      ['If the data will not return, give it up. Then upload those files again.', 'hay volume abandon ID'],
    ],
    page: 'operations/recovery.md',
  },
};

/** @type {(props: { guide: Guide }) => View} */
export const GuideDialog = ({ guide: { title, steps, page } }) => html`
  <${Dialog} title=${title} size="wide">
    <ol class="guide">
      ${steps.map(
        ([text, command]) =>
          html`<li>
            <p><${Message} text=${text} /></p>
            ${command && html`<${CopyField} label="Command" value=${command} />`}
          </li>`,
      )}
    </ol>
    <small>The manual has the details in <code>docs/${page}</code>.</small>
  <//>
`;
