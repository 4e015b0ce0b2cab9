// Signing in: with an admin token, or with the code of a link.
import { Refusal, signIn, signInByCode } from './node.js';
import { enable, h, notice } from './parts.js';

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
    if (!/^[\x21-\x7e]+$/.test(token)) return void (wrong.textContent = 'A token is one line without spaces.');
    button.disabled = true;
    try {
      await signIn(token);
      then();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      wrong.textContent = refusal.status === 401 ? 'No token of this cluster, or not any more.' : refusal.message;
    } finally {
      enable(button);
    }
  };
  return [
    h('h1', 'Sign in'),
    h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'token' }, 'Admin token'), field, wrong, button),
    notice('No token at hand?', h('span', { id: 'about' }, 'The first one is in admin.token in the data directory of the first node. ',
      'Or run twinctl console, which prints a link that signs in by itself. ',
      'The page keeps the token in memory alone: it is forgotten when the page is closed or loaded anew.')),
  ];
}

/**
 * Signs in with the code of a link, if the address has one. The address forgets it at once.
 * @returns {Promise<string> | undefined} Why nobody is signed in; '': somebody is.
 */
export function openLink() {
  const code = location.hash.match(/^#code=(.*)$/)?.[1];
  if (code === undefined) return undefined;
  history.replaceState(null, '', '#/stores');
  return signInByCode(code).then(() => '', refusal => {
    if (!(refusal instanceof Refusal)) throw refusal;
    return refusal.status === 401 ? 'This link was used before, or is older than a minute. Ask for a new one: twinctl console.' : refusal.message;
  });
}
