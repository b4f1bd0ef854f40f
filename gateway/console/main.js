// Starts the console.

import { Dialogs } from './components/dialog.js';
import { Toasts } from './components/toasts.js';
import { html, render, useStore } from './lib/preact.js';
import { session } from './lib/session.js';
import { Shell } from './shell.js';
import { SignIn } from './views/sign-in.js';

/** @type {() => View} */
const App = () => (useStore(session) ? html`<${Shell} /><${Dialogs} /><${Toasts} />` : html`<${SignIn} />`);

render(html`<${App} />`, document.getElementById('app') ?? document.body);
