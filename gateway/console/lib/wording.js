// Rewords the server's messages, which are written for programs and terminals.

import { formatLikeLimit } from './format.js';

/** The console composes a request's XML or JSON, so neither its format nor a position in it helps the user. */
const BODY_ERROR = /^(?:the XML document is invalid|invalid JSON body): (.*?)(?: at line \d+ column \d+)?$/s;

/** A quoted name or a path. It is a user's text, and stays as it is. */
const NAME = /"(?:\\.|[^"\\])*"|\/\S+/;
const COMMAND = /\B`([^`]+)`\B/;
/** Smaller sizes stay exact, because they are mostly the lengths of names. */
const SIZE = /\b(\d{5,}) bytes\b/;
const PART = new RegExp([NAME, COMMAND, SIZE].map(({ source }) => source).join('|'), 'g');

/**
 * Returns a message with units for its sizes, and with quotation marks in place of backquotes.
 * @param {string} message
 * @returns {string}
 */
export function reword(message) {
  // A limit comes first, and decides between decimal and binary units.
  const limit = Number(SIZE.exec(message)?.[1]);
  return message.replace(BODY_ERROR, '$1').replace(PART, (name, command, bytes) => {
    if (command) return `“${command}”`;
    return bytes ? formatLikeLimit(Number(bytes), limit) : name;
  });
}
