// The client of the public HTTP API. The type checker derives `Api` from docs/openapi.json.
//
// A 403 can refuse one request or the whole token, and a response to `HEAD` has no body that says which. So after each
// 403 the console calls `whoami`, which needs no permission. If that is refused too, the session ends with the server's
// reason.
//
// A `whoami` call every three seconds detects a lost server or revoked token. A read that takes 30 seconds counts as a
// lost connection only if `/healthz` fails too, because a gateway without a quorum holds requests for longer.

import { sentenceOf } from './format.js';
import { probe } from './probe.js';
import { credentialsOf, endSession, isRotating, session, signOutReason } from './session.js';
import { BASE } from './storage.js';
import { Store } from './store.js';
import { announceSignOut, updateCredentials, withLatestTicket } from './tabs.js';
import { reword } from './wording.js';

/** A read whose headers take longer than this is given up. */
const READ_TIMEOUT_MS = 30_000;

/** The token for routes that need none. */
export const ANONYMOUS = 'none';

export const SIGN_IN_ENDED = 'Your sign-in has expired or was revoked. Sign in again.';

const NOT_REVOKED = 'You have signed out here, but the sign-in could not be revoked at the issuer.';

/** @typedef {import('./session.js').Credentials} Credentials */

/** @type {WeakMap<Credentials, Promise<void>>} The renewals in progress. A ticket may be valid only once. */
const renewals = new WeakMap();

/** Whether the last request reached a gateway. */
export const isConnected = new Store(true);

/** A failed request. The status is 0 if there was no response. */
export class ApiError extends Error {
  /**
   * @param {number} status
   * @param {string} code
   * @param {string} message
   */
  constructor(status, code, message) {
    super(message);
    this.status = status;
    this.code = code;
  }
}

export const UNREACHABLE = new ApiError(0, 'unreachable', 'The server cannot be reached.');
export const PROXY_SIZE_LIMIT = new ApiError(
  413,
  'proxy_limit',
  'A proxy refused the size of the request. Its operator must raise the limit (nginx: client_max_body_size).',
);
export const PROXY_TIME_LIMIT = new ApiError(
  408,
  'proxy_limit',
  'A proxy ended the upload. Its timeout may be too short (nginx: proxy_read_timeout; Traefik: readTimeout).',
);
const TIMED_OUT = new ApiError(504, 'deadline_exceeded', 'The server is running, but did not answer in time.');
const SIGNED_OUT = new ApiError(401, 'unauthenticated', 'You have signed out.');

/**
 * @typedef {object} Options
 * @property {Record<string, string | number>} [params] Values of the route's `{placeholders}`.
 * @property {Record<string, Api.QueryValue>} [query] Empty values are omitted.
 * @property {Record<string, string>} [headers]
 * @property {AbortSignal} [signal]
 * @property {string} [token] Used instead of the session's token.
 */

/**
 * Percent-encodes a stored path, without its leading slash.
 * @param {string} path
 * @returns {string}
 */
export function encodePath(path) {
  // The gateway recognises the prefix of another tenant's tree only with a literal colon.
  const encoded = path.replace(/^\//, '').split('/').map(encodeURIComponent).join('/');
  return encoded.replace(/^tenant%3A/, 'tenant:');
}

/**
 * @param {string} template
 * @param {Options} options
 * @returns {URL}
 */
function urlOf(template, { params = {}, query = {} }) {
  const path = template.replace(/\{(\w+)\}/g, (_, name) => {
    const value = String(params[name]);
    // A browser resolves these segments, which would send the request to another route.
    if (value.split('/').some((segment) => segment === '.' || segment === '..')) {
      throw new ApiError(400, 'invalid_argument', 'A name cannot be "." or "..".');
    }
    return name === 'path' ? encodePath(value) : encodeURIComponent(value);
  });
  const url = new URL(path.startsWith('/') ? path.slice(1) : `api/nfs/${path}`, BASE);
  const given = Object.entries(query).filter(([, value]) => (value ?? '') !== '');
  url.search = given.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join('&');
  return url;
}

/**
 * Returns the error for a response that is not a gateway's. Its status says nothing about stored data.
 * @param {number} status
 * @param {(name: string) => string | null} header
 * @param {boolean} isUpload
 * @returns {ApiError | null}
 */
export function proxyErrorOf(status, header, isUpload) {
  if (header('X-Haystore-Gateway')) return null;
  if (status === 413) return PROXY_SIZE_LIMIT;
  if (isUpload && [408, 499, 504].includes(status)) return PROXY_TIME_LIMIT;
  // A gateway's HTTP parser also sends these, without any header.
  if ([400, 414, 431].includes(status)) return new ApiError(500, '', `The request was refused with status ${status}.`);
  return UNREACHABLE;
}

/**
 * Returns null only for a gateway's successful response.
 * @param {Response} response
 * @param {boolean} isUpload
 * @returns {Promise<ApiError | null>}
 */
async function errorOf(response, isUpload) {
  const proxyError = proxyErrorOf(response.status, (name) => response.headers.get(name), isUpload);
  if (proxyError || response.ok) return proxyError;
  /** @type {Partial<Api.Error> | null} */
  const body = await response.json().catch(() => null);
  if (body?.error?.code) return new ApiError(response.status, body.error.code, body.error.message);
  return new ApiError(response.status, '', `The server responded with status ${response.status}.`);
}

/** @type {(credentials: Credentials) => boolean} */
const isDue = ({ renewal }) => Boolean(renewal?.ticket && Date.now() >= renewal.dueMs);

/**
 * @param {Credentials} credentials
 * @returns {Promise<void>}
 */
async function renew(credentials) {
  const { renewal } = credentials;
  // Another tab may have renewed the token.
  if (!renewal?.ticket || !isDue(credentials)) return;
  try {
    updateCredentials(credentials, credentialsOf(await call('POST sso/token', { token: renewal.ticket })));
  } catch (error) {
    // After an outage, the next request tries the same ticket again.
    if (!(error instanceof ApiError && error.status === 401)) throw error;
    // The issuer has ended its session. This one ends when the gateway rejects the token.
    if (credentials.renewal === renewal) updateCredentials(credentials, { renewal: { ...renewal, ticket: null } });
  }
}

/**
 * Returns the token to send. It waits for a renewal only if the old token has expired.
 * @param {Credentials} credentials
 * @returns {Promise<string>}
 */
export async function tokenOf(credentials) {
  const { renewal } = credentials;
  if (renewal && isDue(credentials)) {
    const renewed =
      renewals.get(credentials) ??
      withLatestTicket(credentials, () => renew(credentials)).finally(() => renewals.delete(credentials));
    renewals.set(credentials, renewed);
    if (Date.now() >= renewal.expiresMs) await renewed;
    else renewed.catch(() => {});
  }
  return credentials.token;
}

/**
 * Ends the sign-in at once in all of its tabs, and then asks the issuer to revoke its renewal.
 * @returns {Promise<void>}
 */
export async function signOut() {
  const credentials = session.value;
  endSession();
  if (!credentials) return;
  announceSignOut(credentials);
  // A renewal in progress, here or in another tab, replaces the ticket.
  await renewals.get(credentials)?.catch(() => {});
  if (credentials.renewal?.ticket) await withLatestTicket(credentials, () => revoke(credentials));
}

/**
 * @param {Credentials} credentials
 * @returns {Promise<void>}
 */
async function revoke(credentials) {
  const ticket = credentials.renewal?.ticket;
  if (!ticket) return;
  delete credentials.renewal;
  const problem = await call('POST sso/logout', { token: ticket }).then(
    ({ revoked }) => (revoked ? '' : 'The issuer offers no revocation.'),
    messageOf,
  );
  if (problem && !session.value) signOutReason.set(`${NOT_REVOKED} ${problem}`);
}

/**
 * Sends a request and returns a successful response. A rejected token ends the session.
 * @param {keyof Api.Routes} route The method and path, such as `GET files/{path}`.
 * @param {Options & { body?: unknown }} [options] A `Blob` is sent as it is, and any other body as JSON.
 * @returns {Promise<Response>}
 */
export async function send(route, options = {}) {
  const [method, template] = route.split(' ');
  const owner = session.value;
  const { body, signal, token = owner && (await tokenOf(owner)) } = options;
  if (!token) throw SIGNED_OUT;
  const url = urlOf(template, options);
  const headers = new Headers({ Authorization: `Bearer ${token}`, ...options.headers });
  const isFile = body instanceof Blob;
  if (body !== undefined && !isFile) headers.set('Content-Type', 'application/json');
  const timeout = new AbortController();
  const timer = ['GET', 'HEAD'].includes(method) ? setTimeout(() => timeout.abort(), READ_TIMEOUT_MS) : undefined;
  // The upload page also runs in browsers without `AbortSignal.any`.
  const signals = signal ? (AbortSignal.any?.([signal, timeout.signal]) ?? signal) : timeout.signal;
  const init = { method, headers, body: isFile ? body : JSON.stringify(body), signal: signals };
  const response = await fetch(url, { ...init, cache: 'no-store' }).catch(() => null);
  clearTimeout(timer);
  // Without a quorum, a gateway holds requests for longer than the time limit.
  const isHeld = !response && timeout.signal.aborted && (await probe('healthz'));
  signal?.throwIfAborted();
  const error = response ? await errorOf(response, isFile) : isHeld ? TIMED_OUT : UNREACHABLE;
  // After a sign-out, the response must not reach the next user.
  if (!options.token && owner !== session.value) throw SIGNED_OUT;
  isConnected.set(error !== UNREACHABLE);
  if (!error) return /** @type {Response} */ (response);
  if (token === session.value?.token && !isRotating.value) await endSessionIfRejected(route, error);
  throw error;
}

/**
 * Ends the session if a request failed because of its token, before a view can blame the request.
 * @param {keyof Api.Routes} route
 * @param {ApiError} error
 * @returns {Promise<void>}
 */
async function endSessionIfRejected(route, error) {
  if (error.status === 401) {
    endSession(session.value?.renewal ? SIGN_IN_ENDED : 'Your token has expired or was revoked. Sign in again.');
  } else if (error.status === 403) {
    // Only `whoami` needs no permission, so its refusal states why the token is blocked.
    if (route === 'GET whoami') endSession(`You were signed out. ${messageOf(error)}`);
    else await send('GET whoami').catch(() => {});
  }
}

/**
 * Sends a request and returns its JSON response.
 * @template {keyof Api.Routes} R
 * @param {R} route
 * @param {Omit<Options, 'query'> & Partial<Pick<Api.Routes[R], 'query' | 'body'>>} [options]
 * @returns {Promise<Api.Routes[R]['reply']>}
 */
export async function call(route, options) {
  const text = await (await send(route, options)).text();
  return text ? JSON.parse(text) : undefined;
}

/**
 * Returns the full address of a path that the API gives relative to the server, such as a presigned URL.
 * @param {string} path
 * @returns {string}
 */
export const absoluteUrl = (path) => BASE.href + path.replace(/^\//, '');

/**
 * Returns an error, or a message of the server, as a sentence of plain text. Every error is shown through this.
 * @param {unknown} error
 * @returns {string}
 */
export function messageOf(error) {
  const text = error instanceof Error ? error.message : String(error);
  // The console's own messages need no rewording, and have users' text without quotation marks.
  const isOwn = error instanceof Error && !(error instanceof ApiError);
  return sentenceOf(isOwn ? text : reword(text));
}
