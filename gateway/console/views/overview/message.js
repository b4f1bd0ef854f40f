// A message in which commands are in backquotes, as in those of the server.

import { Name } from '../../components/basics.js';
import { html } from '../../lib/preact.js';

/**
 * A final command loses its full stop, which could wrap onto a line of its own.
 * @type {(props: { text: string }) => View}
 */
export const Message = ({ text }) =>
  text
    .replace(/`\.$/, '`')
    .split('`')
    .map((part, n) => {
      const name = html`<${Name} text=${part} wrap />`;
      return n % 2 === 1 ? html`<code>${name}</code>` : name;
    });
