// Shares a sign-in among the open tabs of one store.
//
// Tabs use a `BroadcastChannel`, so the token is in neither `localStorage` nor a cookie. The channel's name includes
// the proxy's prefix, which keeps two stores in one origin apart. That is no security boundary: any script in the
// origin can ask for the token.
//
// - A new tab without a token asks, and after 100 ms takes the answer of the tab that had the focus last. Without an
//   answer it shows the form. A busy tab's answer still counts for 30 seconds, unless the user touches the form. A tab
//   that returns from the issuer does not ask.
// - Signing out ends the sign-in in all of its tabs. A sign-in is identified by its start time, and `localStorage`
//   lists the last 20 that were signed out, for tabs that the browser had unloaded.
// - Renewal of single sign-on replaces the ticket, and an issuer may end a sign-in whose ticket is used twice. A tab
//   therefore takes a Web Lock, asks the others for a newer ticket, renews only if that is still due, and sends them
//   the result. Plain HTTP has no locks except on localhost. Two tabs can then renew at once, and rely on the gateway's
//   tolerance for the old ticket.
// - Rotating the signed-in key without an overlap sends the new token to the other tabs. A tab whose request is
//   rejected before the token arrives shows the form.
// - The upload page follows the renewals and the sign-out of a sign-in that it took over in its own tab. It neither
//   asks nor answers. A console that continues with the upload page's token does not answer either.

import { endSession, savedCredentials, saveCredentials, session } from './session.js';
import { BASE, load, save } from './storage.js';

/** How long the other tabs have to answer. It is too short to notice. */
const ANSWER_WAIT_MS = 100;
/** How many sign-outs are remembered for tabs that were not running at the time. */
const SIGN_OUTS_KEPT_MAX = 20;
const SIGNED_OUT_ELSEWHERE = 'You have signed out in another tab.';

/** @typedef {import('./session.js').Credentials} Credentials */
/** @typedef {{ kind: 'offer', credentials: Credentials, focusedMs: number }} Offer */
/**
 * A new tab sends `ask`, and gets an `offer` from each console that is signed in. The other messages concern one
 * sign-in: `sync` asks its tabs for an `update`.
 * @typedef {{ kind: 'ask' } | Offer | { kind: 'update', credentials: Credentials }
 *   | { kind: 'sync' | 'sign-out', startedMs?: number }} Message
 */

/** Several stores can share an origin under different prefixes. */
const NAME = `haystore:${BASE.pathname}`;
/** The upload page also runs in browsers without channels. */
const channel = globalThis.BroadcastChannel ? new BroadcastChannel(NAME) : null;

/** @type {(message: Message) => void} */
const post = (message) => channel?.postMessage(message);

/** @type {(handle: (message: Message) => void, signal?: AbortSignal) => void} */
const listen = (handle, signal) => channel?.addEventListener('message', ({ data }) => handle(data), { signal });

/** @type {() => Promise<void>} */
const waitForAnswers = () => new Promise((resolve) => setTimeout(resolve, ANSWER_WAIT_MS));

/** @type {(credentials: Credentials) => Credentials} */
const withoutIdentity = ({ token, renewal, warning, startedMs, revision }) => ({
  token,
  renewal,
  warning,
  startedMs,
  revision,
});

/** @type {() => (number | undefined)[]} */
const signOuts = () => JSON.parse(load('localStorage', 'sign-outs') ?? '[]');

/**
 * Whether the user has signed out of this sign-in, in any tab.
 * @type {(credentials: Credentials) => boolean}
 */
export const isSignedOut = ({ startedMs }) => signOuts().includes(startedMs);

/**
 * Ends a sign-in in the other tabs.
 * @param {Credentials} credentials
 * @returns {void}
 */
export function announceSignOut({ startedMs }) {
  save('localStorage', 'sign-outs', JSON.stringify([...signOuts(), startedMs].slice(-SIGN_OUTS_KEPT_MAX)));
  post({ kind: 'sign-out', startedMs });
}

/** @type {(credentials: Credentials, changes: Partial<Credentials>) => void} */
function change(credentials, changes) {
  const isSaved = savedCredentials()?.token === credentials.token;
  Object.assign(credentials, changes);
  if (isSaved) saveCredentials(credentials);
}

/** @type {(credentials: Credentials, update: Credentials) => void} */
function applyUpdate(credentials, update) {
  const isNewer = (update.revision ?? 0) > (credentials.revision ?? 0);
  if (update.startedMs === credentials.startedMs && isNewer) change(credentials, update);
}

/**
 * Changes a sign-in's token or ticket in all of its tabs.
 * @param {Credentials} credentials
 * @param {Partial<Credentials>} changes
 * @returns {void}
 */
export function updateCredentials(credentials, changes) {
  change(credentials, { ...changes, revision: (credentials.revision ?? 0) + 1 });
  post({ kind: 'update', credentials: withoutIdentity(credentials) });
}

/**
 * Brings `credentials` up to date, and runs `work` in one tab at a time. An issuer may end a sign-in whose ticket is
 * used twice.
 * @param {Credentials} credentials
 * @param {() => Promise<void>} work
 * @returns {Promise<void>}
 */
export async function withLatestTicket(credentials, work) {
  const done = new AbortController();
  listen((message) => message.kind === 'update' && applyUpdate(credentials, message.credentials), done.signal);
  const run = async () => {
    post({ kind: 'sync', startedMs: credentials.startedMs });
    await waitForAnswers();
    await work();
  };
  // Browsers have locks only with HTTPS or on localhost.
  const finished = navigator.locks?.request(`${NAME}:${credentials.startedMs}`, run) ?? run();
  await finished.finally(() => done.abort());
}

/**
 * Offers this tab's sign-in to new tabs. The upload page must not, because its token may come from an untrusted link.
 * @returns {void}
 */
export function offerSignIn() {
  let blurredMs = 0;
  addEventListener('blur', () => (blurredMs = Date.now()));
  listen(({ kind }) => {
    if (kind !== 'ask' || !session.value || session.value.isPrivate) return;
    const focusedMs = document.hasFocus() ? Date.now() : blurredMs;
    post({ kind: 'offer', credentials: withoutIdentity(session.value), focusedMs });
  });
}

/**
 * Passes the sign-in of the tab that was used last to `accept`. Without a prompt answer it returns, and passes on
 * late ones until `signal` aborts.
 * @param {(credentials: Credentials) => Promise<void>} accept
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
export async function askForSignIn(accept, signal) {
  // A tab whose session has ended must not continue as the user of another tab that was already open.
  const endedMs = Number(load('sessionStorage', 'ended'));
  /** @type {Offer[]} */
  const offers = [];
  let isLate = false;
  listen((message) => {
    if (message.kind !== 'offer' || (message.credentials.startedMs ?? 0) <= endedMs) return;
    if (isLate) accept(message.credentials);
    else offers.push(message);
  }, signal);
  post({ kind: 'ask' });
  await waitForAnswers();
  isLate = offers.length === 0;
  if (!isLate) await accept(offers.toSorted((a, b) => b.focusedMs - a.focusedMs)[0].credentials);
}

listen((message) => {
  const own = session.value;
  if (!own || message.kind === 'ask' || message.kind === 'offer') return;
  if (message.kind === 'update') return applyUpdate(own, message.credentials);
  if (message.startedMs !== own.startedMs) return;
  if (message.kind === 'sync') post({ kind: 'update', credentials: withoutIdentity(own) });
  else endSession(SIGNED_OUT_ELSEWHERE);
});

// A tab that the browser had unloaded, or that showed another site, has missed the message.
const saved = savedCredentials();
if (saved && isSignedOut(saved)) endSession(SIGNED_OUT_ELSEWHERE);
