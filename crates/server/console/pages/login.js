// The sign-in page of a node that has API keys or single sign-on.

import { session, signIn } from '../api.js';
import { h, update } from '../ui/dom.js';
import { button, notice } from '../ui/widgets.js';

function submit(event) {
  event.preventDefault();
  const key = event.target.elements.key.value.trim();
  if (/^[!-~]+$/.test(key)) signIn(key);
  else update(session, { error: new Error('an API key has only ASCII characters and no spaces; paste it again') });
}

/** The proxy would replace an API key, and it starts its own sign-in when the page is loaded again. */
const proxyPage = () => h('main.login', { key: 'proxy' }, h('form.card',
  h('img', { src: 'console/icon.svg', alt: '' }),
  h('h1', 'Sign in to Lockstep'),
  notice('bad', `Single sign-on: ${session.error.message}`),
  h('p.muted', 'To use an API key instead, open the address of a node.'),
  button('Sign in again', () => location.reload(), 'primary')));

export function loginPage() {
  document.title = 'Sign in · Lockstep';
  if (session.isProxied) return proxyPage();
  return h('main.login', { key: 'login' }, h('form.card', { onsubmit: submit },
    h('img', { src: 'console/icon.svg', alt: '' }),
    h('h1', 'Sign in to Lockstep'),
    // Password managers file a secret under a user name.
    h('input', { autocomplete: 'username', value: 'API key', hidden: true }),
    h('label.field', h('span', 'API key'),
      h('input', { name: 'key', type: 'password', placeholder: 'NAME:SECRET', required: true, autocomplete: 'current-password', mounted: input => input.focus() }),
      h('small', 'Use a key from ', h('code', 'lockstep api-key create'), '. It stays in this tab until you sign out or close the tab.')),
    session.error && notice('bad', `Cannot sign in: ${session.error.message}`),
    !isSecureContext && notice('warn', 'This page does not use HTTPS, so the key travels unencrypted.'),
    h('button.primary', { type: 'submit' }, 'Sign in')));
}
