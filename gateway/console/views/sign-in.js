// The sign-in page.

import { Button, Field, Name, Notice } from '../components/basics.js';
import { Loading } from '../components/states.js';
import { ApiError, call, messageOf } from '../lib/api.js';
import { html, useEffect, useRef, useState, useStore } from '../lib/preact.js';
import { endSession, signOutReason, startSession } from '../lib/session.js';
import { load } from '../lib/storage.js';

/**
 * @param {string} text A token, or the line of a credentials file that holds it.
 * @returns {Promise<void>}
 */
async function signIn(text) {
  const token = /token\s*=\s*"([^"]*)"/.exec(text)?.[1] ?? text.trim();
  if (!/^[\x21-\x7e]+$/.test(token)) throw new Error('A token has no spaces or special characters.');
  startSession({ token, me: await call('GET whoami', { token }) });
}

/** @type {() => View} */
export const SignIn = () => {
  const reason = useStore(signOutReason);
  const [saved, setSaved] = useState(() => load('sessionStorage', 'token'));
  const [state, setState] = useState({ isBusy: false, error: '' });
  const input = useRef(/** @type {HTMLInputElement | null} */ (null));

  /** @type {(text: string) => Promise<void>} */
  const attempt = async (text) => {
    setState({ isBusy: true, error: '' });
    try {
      await signIn(text);
    } catch (error) {
      const isRejected = error instanceof ApiError && error.status === 401;
      if (isRejected) endSession();
      const rejection = 'The server does not accept this token. It may have expired or been revoked.';
      setState({ isBusy: false, error: isRejected ? rejection : messageOf(error) });
      setSaved(null);
    }
  };
  useEffect(() => {
    document.title = 'Sign in · Haystore';
    if (saved) attempt(saved);
    else input.current?.focus();
  }, [saved]);
  if (saved) return html`<main class="sign-in"><${Loading} /></main>`;

  /** @type {(event: Event) => void} */
  const submit = (event) => {
    event.preventDefault();
    attempt(input.current?.value ?? '');
  };
  return html`
    <main class="sign-in">
      <div class="brand"><img src="console/logo.svg" alt="" />Haystore</div>
      <form class="card card-body" onSubmit=${submit}>
        <h1>Sign in</h1>
        ${reason && !state.error && html`<${Notice} tone="warn">${reason}<//>`}
        <${Field} label="Token" hint="It is kept in this tab until you sign out or close the tab.">
          <input ref=${input} name="token" type="password" required autocomplete="current-password" />
        <//>
        ${state.error && html`<${Notice} tone="bad"><${Name} text=${state.error} wrap /><//>`}
        <${Button} type="submit" kind="primary" aria-busy=${state.isBusy}>Sign in<//>
      </form>
      <section class="muted">
        <h2>Where is the first token?</h2>
        <p>
          A server's first start writes the administrator's token to <code>./data/credentials.toml</code>. In a cluster,
          this file is in a filer's data directory.
        </p>
        <p>With the cluster key, as on Kubernetes, run <code>hay cluster first-token cluster.key</code></p>
        <p>Other users get a token from their administrator.</p>
      </section>
    </main>
  `;
};
