// The frame: addresses, the top bar, and what is shown while a node does not answer.
import { Refusal, may, ownStore, signOut, signedIn } from './node.js';
import { h, link, nodes, notice, say, to, updateChildren, when } from './parts.js';
import { search } from './search.js';
import { openLink, signInForm } from './sign-in.js';
import { stores } from './stores.js';
import { store } from './store.js';
import { device } from './device.js';
import { cluster } from './cluster.js';
import { answer } from './ask.js';
import { change } from './change.js';
import { changes } from './changes.js';

/** @typedef {import('./types.d.ts').Screen<any>} Screen */

/** @type {Record<string, Screen>} */
const screens = { stores, store, changes, change, device, cluster, ask: answer };
/** The screens for the token of a store. */
const STORE_SCREENS = ['store', 'device', 'ask'];
const RETRY_MS = 1_000;
/** A node takes over from another within some two seconds, which nobody needs to be told. */
const SILENT_MS = 5_000;

const page = /** @type {HTMLElement} */ (document.getElementById('page'));
const nav = /** @type {HTMLElement} */ (document.getElementById('screens'));
const searching = /** @type {HTMLFormElement} */ (document.getElementById('search'));

/** Apart from the page, so that what somebody types there stays when a node falls silent. */
const silent = /** @type {HTMLElement} */ (document.getElementById('silent'));

/** @type {import('./types.d.ts').Visit<any>} */
let visit;
/** @type {Screen | undefined} */
let screen;
let timer = 0;
/** When the last answer came. */
let answeredAt = Date.now();

/** @param {import('./types.d.ts').Child[]} parts */
function show(parts) {
  updateChildren(page, nodes(parts));
  document.title = `${page.querySelector('h1')?.textContent ?? 'Console'} – Twinmesh`;
}

/** Draws the top bar. @param {string} name The screen that is open. */
function bar(name) {
  const signed = signedIn();
  nav.hidden = searching.hidden = !signed;
  const entry = (/** @type {string} */ key, /** @type {string} */ text) => h('a', { href: `#/${key}`, 'aria-current': name.startsWith(key.replace(/s$/, '')) ? 'page' : null }, text);
  updateChildren(nav, nodes(!signed ? [] : [ownStore() ? entry('stores', 'My store') : [entry('stores', 'Stores'), entry('changes', 'Changes')], may('operate') && entry('cluster', 'Cluster'),
    h('button', { title: `Signed in as ${signed.name}, scope ${signed.scope}${signed.site ? `, for ${signed.site}` : ''}`, onclick: leave }, 'Sign out')]));
}

function leave() {
  signOut();
  open();
  say('Signed out. This page has forgotten the token.');
}

/** Shows what the address says. */
async function open() {
  clearTimeout(timer);
  const own = ownStore();
  if (own && /^(#\/?(stores(\?.*)?)?)?$/.test(location.hash)) history.replaceState(null, '', to('store', own));
  const [path, query] = location.hash.slice(2).split('?');
  const [name = '', id = ''] = path.split('/').map(part => { try { return decodeURIComponent(part); } catch { return part; } });
  const opened = { id, query: new URLSearchParams(query), data: undefined, again: refresh };
  visit = opened;
  const isOutside = own && (!STORE_SCREENS.includes(name) || name === 'store' && id !== own);
  screen = isOutside || !Object.hasOwn(screens, name || 'stores') ? undefined : screens[name || 'stores'];
  bar(name || 'stores');
  if (!signedIn()) return show(signInForm(open));
  if (isOutside) return show([h('h1', { class: 'id' }, `This sign-in is for ${own} alone`), h('p', link(to('store', own), 'Go to the store'))]);
  if (!screen) return show([h('h1', `There is no page “${name}”`), h('p', link('#/stores', 'Go to the stores'))]);
  page.replaceChildren(h('h1', { class: 'soft' }, 'Asking the node…'));
  await refresh();
  if (visit !== opened) return;
  scrollTo(0, 0);
  page.focus({ preventScroll: true });
}

/** Opens what the address says: a screen, or a link that signs in. */
async function start() {
  // A link within the page opens nothing.
  if (visit && location.hash === `#${page.id}`) return;
  say('');
  const why = await openLink();
  if (why && !signedIn()) return show(signInForm(open, why));
  await open();
  if (why) say(why);
}

/** Asks anew and draws what is different. Nothing is asked while nobody looks. */
async function refresh() {
  clearTimeout(timer);
  const asked = visit, shown = screen;
  if (document.hidden || !shown || !signedIn()) return;
  let next = shown.every(undefined);
  try {
    const data = await shown.load(asked);
    if (visit !== asked) return;
    asked.data = data;
    answeredAt = Date.now();
    silent.replaceChildren();
    next = shown.every(data);
    show(shown.draw(asked));
  } catch (refusal) {
    if (visit !== asked) return;
    if (!(refusal instanceof Refusal)) throw refusal;
    if (refusal.isPassing) next = RETRY_MS;
    if (refusal.status === 401) {
      signOut();
      bar('');
      return show(signInForm(open, 'This sign-in has ended: the token was revoked, or its time is over.'));
    }
    if (!refusal.isPassing) show([h('h1', 'This cannot be shown'), notice('Why', refusal.message)]);
    else if (Date.now() - answeredAt > SILENT_MS) updateChildren(silent, [silence(refusal)]);
  }
  timer = setTimeout(refresh, next);
}

/** @param {Refusal} refusal */
const silence = refusal => notice(
  refusal.status === 0 ? `This node does not answer since ${when(answeredAt)}` : `The cluster does not answer since ${when(answeredAt)}`,
  'What you see is from then. Stores go on by themselves, and nothing that they report is lost.',
  refusal.status === 0 ? 'This page tries again every second. Any other node shows the same console at its own address.'
    : `${refusal.message} This page tries again every second; twinctl doctor says what to do.`);

search(searching);
addEventListener('hashchange', start);
document.addEventListener('visibilitychange', refresh);
start();
