// Signing in: with an admin token, or with the code of a link.
import { Refusal, exchange } from './node.js';
import { enable, h, notice, say, setText } from './parts.js';
import { signIn } from './session.js';

/**
 * The form that takes a token.
 * @param {() => void} then @param {string} [why]
 */
export function signInForm(then, why) {
  const wrong = h('p', { id: 'wrong', class: 'wrong', role: 'alert' }, why ?? '');
  const field = h('input', { id: 'token', type: 'password', autocomplete: 'off', spellcheck: 'false', required: true, 'aria-describedby': 'wrong about' });
  const button = h('button', { class: 'main' }, 'Sign in');
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const token = field.value.trim();
    if (!/^[\x21-\x7e]+$/.test(token)) return setText(wrong, 'Enter the token as one line without spaces.');
    button.disabled = true;
    try {
      say(await signIn(token));
      then();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      setText(wrong, refusal.isSignedOut ? 'This token is invalid, expired or revoked.' : refusal.message);
    } finally {
      enable(button);
    }
  };
  return [
    h('h1', 'Sign in'),
    h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'token' }, 'Admin token'), field, wrong, button),
    notice('Need a token?', h('span', { id: 'about' }, 'The initial token is in the file admin.token in the first node’s data directory. ',
      'You can also run ', h('code', 'twinctl console'), ', which prints a sign-in link. ',
      'You stay signed in for up to 12 hours. The browser does not store the admin token.')),
  ];
}

/**
 * Signs in with the code of a link, if the address has one. The code is removed from the address at once.
 * @returns {Promise<string> | undefined} An error or a warning, or ''.
 */
export function openLink() {
  const code = location.hash.match(/^#code=(.*)$/)?.[1];
  if (code === undefined) return undefined;
  history.replaceState(null, '', '#/stores');
  return exchange(code).then(signIn).catch(refusal => {
    if (!(refusal instanceof Refusal)) throw refusal;
    return refusal.code === 'code-over' ? 'This sign-in link has expired or was already used. Run twinctl console for a new link.' : refusal.message;
  });
}
