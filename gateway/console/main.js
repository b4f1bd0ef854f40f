// Starts the console.
//
// The console is a set of static files in the `hay` binary. It calls the public API with the user's token, and has no
// privileges or server session. Every file in this folder is served, without a token.
//
// The token is in `sessionStorage`, because a cookie would need a defence against request forgery. A browser cannot add
// it to a download or a `<video>`, so these use presigned URLs. After signing out, the paths and ids of up to 100
// unfinished uploads stay in `localStorage` for resumption.
//
// Addresses are relative and the current view is in the URL's fragment (after `#`), so the console works below a
// proxy's prefix. `GET /ui` redirects (302) to `ui/`, as does `GET /` if it accepts `text/html`.
//
// The browser loads the sources as ES modules, so building `hay` needs no Node. `third-party` holds each library with
// its licence, version and checksum. `make lint-console` checks the JSDoc types against `docs/openapi.json`, and runs
// ESLint and Prettier. `sh scripts/lint-console.sh --write` formats the files.
//
// A script in the console's origin could read the token, so stored data must never become a document there.
//
// - Templates create text nodes. The content security policy forbids inline code, other hosts and, by Trusted Types,
//   `innerHTML`.
// - HTML is shown as text, and SVG only in `<img>`. The console creates no `blob:` URLs, which would share its origin.
// - The only frame holds a PDF file's presigned URL. The response has the type `application/pdf` and `nosniff`, so only
//   the browser's isolated viewer parses it. The `sandbox` policy is sent too, but Chromium ignores it for PDF.
// - The `Name` component isolates right-to-left text, and shows control characters as `⟨U+202E⟩`.

import { Dialogs } from './components/dialog.js';
import { Toasts } from './components/toasts.js';
import { html, render, useStore } from './lib/preact.js';
import { session } from './lib/session.js';
import { handover, isHandedOver } from './lib/sso.js';
import { offerSignIn } from './lib/tabs.js';
import { Shell } from './shell.js';
import { SignIn } from './views/sign-in.js';
import { TerminalSignIn } from './views/terminal-sign-in.js';

/** @type {() => View} */
const App = () => {
  const isSignedIn = useStore(session);
  if (isSignedIn) return html`<${Shell} /><${Dialogs} /><${Toasts} />`;
  return handover || isHandedOver ? html`<${TerminalSignIn} /><${Toasts} />` : html`<${SignIn} />`;
};

offerSignIn();
render(html`<${App} />`, document.getElementById('app') ?? document.body);
