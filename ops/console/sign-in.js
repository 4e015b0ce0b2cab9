// Signing in: with the identity provider, a link, or an admin token.
import { Refusal, askSignIn, exchange } from './node.js';
import { enable, h, say, section, setText } from './parts.js';
import { signIn } from './session.js';
import { t } from './words.js';

/** Why a sign-in with the provider has failed. Only the word comes from the address. @returns {Map<string | null, string>} */
const failures = () => new Map([
  ['no-role', t('You have no role in Twinmesh yet.')],
  ['unavailable', t('The identity provider cannot be reached. Try again later.')],
  ['refused', t('The sign-in was refused or took too long. Try again. An operator finds the reason in the audit log.')],
]);

/** The screen to show after the sign-in. */
const back = () => /^#\/[!-~]{0,1000}$/.test(location.hash) ? location.hash : '#/';

/** The ways for people to sign in, which appear once the node has named them. */
function peopleWays() {
  const ways = h('div', { id: 'ways', 'data-own': '' });
  askSignIn('GET', 'options').then(({ provider, links, contact }) => {
    setText(ways,
      provider && h('p', { class: 'question' }, h('button', { class: 'main', onclick: () => location.assign(`${provider}?back=${encodeURIComponent(back())}`) }, t('Sign in with your company account'))),
      links && linkForm(), contact && h('p', { class: 'lead' }, t('For access, ask {contact}.', { contact })), (provider || links) && h('h2', t('For operators')));
    if (!document.querySelector('#token:valid')) ways.querySelector('button.main, input')?.focus();
  }, () => {});
  return ways;
}

function linkForm() {
  const field = h('input', { id: 'address', type: 'email', autocomplete: 'email', required: true }), result = h('p', { role: 'status' });
  const onsubmit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    setText(result, await askSignIn('POST', 'link', { address: field.value, back: back() })
      .then(() => t('If this address has a role, a link is on its way. It works for 15 minutes.'), refusal => refusal.message));
  };
  return h('form', { class: 'question', onsubmit }, h('label', { for: 'address' }, t('E-mail address')), field, h('button', { class: 'main' }, t('Send me a link')), result);
}

/** The page of a link from an e-mail, if the address has one. Mail scanners open links, so only the button uses the code. */
export function linkPage() {
  const code = location.hash.match(/^#link=([\w.-]+(&back=[!-~]*)?)$/)?.[1];
  return code && [h('h1', t('Sign in')), h('p', { class: 'question' }, h('button', { class: 'main', onclick: () => location.replace(`#code=${code}`) }, t('Continue to Twinmesh')))];
}

/**
 * The form that takes a token.
 * @param {() => void} then @param {string} [why]
 */
export function signInForm(then, why) {
  const wrong = h('p', { id: 'wrong', class: 'wrong', role: 'alert' }, why ?? '');
  const field = h('input', { id: 'token', type: 'password', autocomplete: 'off', spellcheck: 'false', required: true, 'aria-describedby': 'wrong about' });
  const button = h('button', t('Sign in'));
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    const token = field.value.trim();
    if (!/^[\x21-\x7e]+$/.test(token)) return setText(wrong, t('Enter the token as one line without spaces.'));
    button.disabled = true;
    try {
      say(await signIn(token));
      then();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      setText(wrong, refusal.isSignedOut ? t('This token is invalid, expired or revoked.') : refusal.message);
    } finally {
      enable(button);
    }
  };
  return [
    h('h1', t('Sign in')),
    wrong,
    peopleWays(),
    h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'token' }, t('Admin token')), field, button),
    section(t('Need a token?'), h('p', { id: 'about', class: 'soft' },
      t('The initial token is in the file admin.token in the first node’s data directory. The command twinctl console prints a sign-in link.'), ' ',
      t('You stay signed in for up to 12 hours. The browser does not store the admin token.'))),
  ];
}

/**
 * Signs in with the code of a link, if the address has one. The code is removed from the address at once.
 * @returns {Promise<string> | undefined} An error or a warning, or ''.
 */
export function openLink() {
  const given = new URLSearchParams(/^#(code|failed)=/.test(location.hash) ? location.hash.slice(1) : ''), code = given.get('code'), back = given.get('back');
  if (!given.size) return undefined;
  history.replaceState(null, '', back?.startsWith('#/') ? back : '#/');
  if (code === null) return Promise.resolve(failures().get(given.get('failed')) ?? '');
  return exchange(code).then(signIn).catch(refusal => {
    if (!(refusal instanceof Refusal)) throw refusal;
    if (refusal.code !== 'code-over') return refusal.message;
    return code.includes('.') ? t('This sign-in link has expired or was already used. Ask for a new link.') : 'This sign-in link has expired or was already used. Run twinctl console for a new link.';
  });
}
