// The sign-in page.

import { Button, Field, Name, Notice } from '../components/basics.js';
import { CopyField } from '../components/copy-field.js';
import { Loading } from '../components/states.js';
import { Toasts } from '../components/toasts.js';
import { ANONYMOUS, ApiError, SIGN_IN_ENDED, call, messageOf, tokenOf } from '../lib/api.js';
import { html, useEffect, useRef, useState, useStore } from '../lib/preact.js';
import { credentialsOf, endSession, savedCredentials, session, signOutReason, startSession } from '../lib/session.js';
import { finishSso, hasAnswer, startSso } from '../lib/sso.js';
import { askForSignIn, isSignedOut } from '../lib/tabs.js';

const REJECTED = 'The server does not accept this token. It may have expired or been revoked.';
/** How long a busy tab's answer can still replace the form. */
const LATE_ANSWER_MS = 30_000;

/** @typedef {{ subject: string, refusal: string }} Unknown A user whom the issuer knows, and the store does not. */

/**
 * Starts a session, or returns why the server rejects the token.
 * @param {import('../lib/session.js').Credentials} credentials
 * @returns {Promise<string | null>}
 */
async function signIn(credentials) {
  try {
    const me = await call('GET whoami', { token: await tokenOf(credentials) });
    // Not a copy, because a renewal may be in progress.
    startSession(Object.assign(credentials, { me }));
    return null;
  } catch (error) {
    if (!(error instanceof ApiError && [401, 403].includes(error.status))) throw error;
    endSession();
    // The server knows this token, and says why it is blocked.
    if (error.status === 403) throw error;
    return messageOf(error);
  }
}

/**
 * @param {string} text A token, or the line of a credentials file that holds it.
 * @returns {Promise<void>}
 */
async function signInWithToken(text) {
  const token = /token\s*=\s*"([^"]*)"/.exec(text)?.[1] ?? text.trim();
  if (!/^[\x21-\x7e]+$/.test(token)) throw new Error('A token has no spaces or special characters.');
  if (await signIn({ token })) throw new Error(REJECTED);
}

/**
 * @param {FormData} form MinIO's root user and password.
 * @returns {Promise<void>}
 */
async function signInAsRoot(form) {
  const pair = ['user', 'password'].map((name) => String(form.get(name)).trim()).join(':');
  const headers = { Authorization: `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(pair)))}` };
  const { token, warning } = await call('POST root-sign-in', { token: ANONYMOUS, headers });
  if (await signIn({ token, warning })) throw new Error(REJECTED);
}

/**
 * Starts a session with another tab's credentials. If that fails, the user sees the form.
 * @param {import('../lib/session.js').Credentials} credentials
 * @param {AbortSignal} signal
 * @returns {Promise<void>}
 */
async function signInFromTab(credentials, signal) {
  const me = await tokenOf(credentials)
    .then((token) => call('GET whoami', { token }))
    .catch(() => null);
  const isWanted = !signal.aborted && !session.value && !isSignedOut(credentials);
  if (me && isWanted) startSession(Object.assign(credentials, { me }));
}

/**
 * Continues after a redirect from the issuer or a reload, or else asks the other tabs.
 * @param {(user: Unknown) => void} onUnknownUser
 * @param {AbortSignal} signal Aborts when another tab's answer is no longer wanted.
 * @returns {Promise<void>}
 */
async function resume(onUnknownUser, signal) {
  const saved = savedCredentials();
  if (!saved && !hasAnswer()) return askForSignIn((credentials) => signInFromTab(credentials, signal), signal);
  // The Back button leads to the issuer, which answers again although the user is signed in.
  const issued = hasAnswer() && (await finishSso().catch((error) => (saved ? null : Promise.reject(error))));
  if (issued) {
    const refusal = await signIn(credentialsOf(issued));
    if (refusal) onUnknownUser({ subject: issued.subject, refusal });
  } else if (saved && (await signIn(saved))) {
    throw new Error(saved.renewal ? SIGN_IN_ENDED : REJECTED);
  }
}

/** @type {(props: Unknown) => View} */
const UnknownUser = ({ subject, refusal }) => html`
  <${Notice} tone="warn"
    >You have no user here yet. Send this subject to your administrator, who adds it under People.<//
  >
  <p class="muted"><${Name} text=${refusal} wrap /></p>
  <${CopyField} label="Your subject" value=${subject} />
  <${Toasts} />
`;

/** @type {(props: { hasSso: boolean }) => View} */
const TokenHelp = ({ hasSso }) => html`
  <section class="muted">
    <h2>Where is the first token?</h2>
    <p>
      A server's first start writes the administrator's token to <code>./data/credentials.toml</code>. In a cluster,
      this file is in a filer's data directory.
    </p>
    <p>With the cluster key, as on Kubernetes, run <code>hay cluster first-token cluster.key</code></p>
    ${!hasSso && html`<p>Other users get a token from their administrator.</p>`}
  </section>
`;

/** @type {() => View} */
const RootHelp = () => html`
  <section class="muted">
    <h2>Which credentials?</h2>
    <p><code>MINIO_ROOT_USER</code> and <code>MINIO_ROOT_PASSWORD</code> give access to the buckets.</p>
    <p>To manage users and keys, use the token in the data directory's <code>.haystore/credentials.toml</code>.</p>
  </section>
`;

/** @type {() => View} */
export const SignIn = () => {
  const reason = useStore(signOutReason);
  const [isLoading, setLoading] = useState(true);
  const [hasSso, setHasSso] = useState(false);
  const [hasRoot, setHasRoot] = useState(false);
  const [prefersToken, setPrefersToken] = useState(false);
  const asRoot = hasRoot && !prefersToken;
  const [unknown, setUnknown] = useState(/** @type {Unknown | null} */ (null));
  const [state, setState] = useState({ busy: '', error: '' });
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));
  const [asking] = useState(() => new AbortController());
  // A sign-in that the user begins here wins over another tab's.
  const stopAsking = () => asking.abort();

  /** @type {(busy: string, work: Promise<void>) => Promise<void>} */
  const attempt = async (busy, work) => {
    setState({ busy, error: '' });
    setState({ busy: '', error: await work.then(() => '', messageOf) });
  };
  useEffect(() => {
    document.title = 'Sign in · Haystore';
    const status = call('GET sso', { token: ANONYMOUS }).then(({ issuer }) => setHasSso(Boolean(issuer)));
    const root = call('GET root-sign-in', { token: ANONYMOUS }).then(({ enabled }) => setHasRoot(enabled));
    Promise.allSettled([status, root, attempt('', resume(setUnknown, asking.signal))]).then(() => setLoading(false));
    setTimeout(stopAsking, LATE_ANSWER_MS);
    return stopAsking;
  }, []);
  useEffect(() => (document.getElementById('sso') ?? input.current)?.focus(), [isLoading, asRoot]);
  if (isLoading) return html`<main class="sign-in"><${Loading} /></main>`;

  /** @type {(event: Event) => void} */
  const submit = (event) => {
    event.preventDefault();
    const form = new FormData(/** @type {HTMLFormElement} */ (event.currentTarget));
    attempt('token', asRoot ? signInAsRoot(form) : signInWithToken(String(form.get('token'))));
  };
  const tokenField = html`
    <${Field} label="Token" hint="It is kept until you sign out or close the console’s last tab.">
      <input ref=${input} name="token" type="password" required autocomplete="current-password" />
    <//>
  `;
  const rootFields = html`
    <${Field} label="User"><input ref=${input} name="user" required autocomplete="username" autocapitalize="none" /><//>
    <${Field} label="Password"><input name="password" type="password" required autocomplete="current-password" /><//>
  `;
  const otherMethod = html`
    <${Button} kind="quiet" onClick=${() => setPrefersToken(asRoot)}
      >${asRoot ? 'Use a token' : 'Use the root password'}<//
    >
  `;
  const sso = html`
    <${Button} id="sso" kind="primary" aria-busy=${state.busy === 'sso'} onClick=${() => attempt('sso', startSso())}
      >Sign in with single sign-on<//
    >
    <p class="or muted">or</p>
  `;
  return html`
    <main class="sign-in">
      <div class="brand"><img src="console/logo.svg" alt="" />Haystore</div>
      <form class="card card-body" onSubmit=${submit} onInput=${stopAsking} onClick=${stopAsking}>
        <h1>Sign in</h1>
        ${reason && !state.error && html`<${Notice} tone="warn">${reason}<//>`}
        ${state.error && html`<${Notice} tone="bad"><${Name} text=${state.error} wrap /><//>`}
        ${unknown && html`<${UnknownUser} ...${unknown} />`} ${hasSso && sso} ${asRoot ? rootFields : tokenField}
        <${Button} type="submit" kind=${hasSso ? undefined : 'primary'} aria-busy=${state.busy === 'token'}>Sign in<//>
        ${hasRoot && otherMethod}
      </form>
      ${hasRoot ? html`<${RootHelp} />` : html`<${TokenHelp} hasSso=${hasSso} />`}
    </main>
  `;
};
