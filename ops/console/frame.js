// The frame: addresses, refreshing, and what is shown while a node does not answer.
import { alarmPage } from './alarm.js';
import { alarms } from './alarms.js';
import { answer } from './ask.js';
import { access } from './audit.js';
import { drawBar } from './bar.js';
import { change } from './change.js';
import { changes } from './changes.js';
import { cluster } from './cluster.js';
import { settings } from './definitions.js';
import { device } from './device.js';
import { limitedProperties } from './limits.js';
import { follow, unfollow } from './live.js';
import { Refusal, forget, isLimited, may, ownStore, signedIn } from './node.js';
import { now } from './now.js';
import { h, link, nodes, notice, say, to, updateChildren, when } from './parts.js';
import { people } from './people.js';
import { report } from './report.js';
import { search } from './search.js';
import { resume, signOut } from './session.js';
import { linkPage, openLink, signInForm } from './sign-in.js';
import { store } from './store.js';
import { stores } from './stores.js';
import { forgetTitles } from './trouble.js';
import { forgetSaves } from './value-field.js';
import { forgetVocabulary, loadVocabulary } from './vocabulary.js';
import { loadCatalogue, ownLanguage, t, useLanguage } from './words.js';

/** @typedef {import('./types.d.ts').Screen<any>} Screen */

/** @type {Record<string, Screen>} */
const screens = { now, alarm: alarmPage, stores, store, changes, change, device, alarms, settings, rules: settings, sinks: settings, people, access, report, cluster, ask: answer };
/** The screens for a token or person with only some stores. */
const STORE_SCREENS = ['', 'now', 'alarm', 'stores', 'store', 'device', 'alarms', 'ask', 'report'];
const RETRY_MS = 1_000;
/** A node takes over from another within some two seconds, which nobody needs to be told. */
const SILENT_MS = 5_000;
/** Least time from one answer to the next question that events cause. */
const EVENTS_PAUSE_MS = 1_000;

const page = /** @type {HTMLElement} */ (document.getElementById('page'));
const searching = /** @type {HTMLFormElement} */ (document.getElementById('search'));

/** Apart from the page, so that what somebody types there stays when a node falls silent. */
const silent = /** @type {HTMLElement} */ (document.getElementById('silent'));

/** @type {import('./types.d.ts').Visit<any>} */
let visit;
/** @type {Screen | undefined} */
let screen;
let screenName = '', timer = 0;
/** When the last answer came. */
let answeredAt = Date.now();
/** Since when questions go without an answer; 0: the last one had its. */
let failingSince = 0;
/** Number of the latest question, whose answer alone is drawn; and whether that is still awaited. */
let asking = 0, isAsking = false;
/** Kinds of the events that came since the latest question began. @type {Set<string>} */
let heard = new Set();

/** @param {import('./types.d.ts').Child[]} parts */
function show(parts) {
  updateChildren(page, nodes(parts));
  drawBar(screenName, start, leave);

  const heading = page.querySelector('h1')?.textContent ?? 'Console';
  document.title = `${heading} – Twinmesh`;
  // A screen reader says it when the page gets the focus.
  page.setAttribute('aria-label', heading);
}

/** Shows the form that signs in, ready for typing. @param {string} [why] */
function askForToken(why) {
  forgetTitles();
  forgetSaves();
  forgetVocabulary();
  useLanguage(ownLanguage());
  page.replaceChildren();
  show(signInForm(open, why));
  document.getElementById('token')?.focus();
}

/** Does the address have the code from an alarm's e-mail, which needs no sign-in? */
const isAlarmLink = () => /^#\/alarm\/.*[?&]code=/.test(location.hash);

/** People who do not operate begin with their readings, if any has a limit. */
const home = async () => !may('operate') && await loadVocabulary(ownStore(), ownLanguage()).then(all => limitedProperties(all).size, () => 0) ? to('now') : to('stores');

async function leave() {
  try {
    await signOut();
  } catch (refusal) {
    if (!(refusal instanceof Refusal)) throw refusal;
    return say('Could not sign out. You are still signed in. ', refusal.message);
  }
  open();
  say(t('Signed out.'));
}

/** Shows what the address says. */
async function open() {
  stop();
  unfollow();
  const own = ownStore();
  if (signedIn() && location.hash.length <= '#/'.length) {
    const address = await home();
    if (location.hash.length > '#/'.length) return;
    history.replaceState(null, '', address);
  }
  if (own && /^#\/stores(\?.*)?$/.test(location.hash)) history.replaceState(null, '', to('store', own));

  const [path, query] = location.hash.slice(2).split('?');
  const [name = '', id = ''] = path.split('/').map(part => { try { return decodeURIComponent(part); } catch { return part; } });
  const redraw = () => visit === opened && opened.data !== undefined && screen && signedIn() && !failingSince && show(screen.draw(opened));
  /** @type {typeof visit} */
  const opened = { id, query: new URLSearchParams(query), data: undefined, again: () => refresh(), redraw };
  visit = opened;
  if (['rules', 'sinks'].includes(name) && opened.query.has('name') && !opened.query.has('kind')) opened.query.set('kind', name);
  const isOutside = isLimited() && !STORE_SCREENS.includes(name) || own && ['store', 'report', 'now'].includes(name) && id && id !== own;
  screen = isOutside || !Object.hasOwn(screens, name || 'stores') ? undefined : screens[name || 'stores'];
  screenName = name || 'stores';

  if (!signedIn() && !isAlarmLink()) return askForToken(opened.query.has('expired') ? t('This link has expired. Sign in to see the alarm.') : '');
  useLanguage(screen?.isTranslated?.(opened) ? ownLanguage() : 'en');
  if (isOutside && !own) return show([h('h1', 'You only have access to your stores'), h('p', link('#/stores', 'Go to your stores'))]);
  if (isOutside && own) return show([h('h1', `You only have access to store ${own}`), h('p', link(to('store', own), 'Go to your store'))]);
  if (!screen) return show([h('h1', 'Page not found'), h('p', link('#/stores', 'Go to Stores'))]);

  page.replaceChildren();
  show([h('h1', { class: 'soft' }, t('Loading…'))]);
  await refresh();
  if (visit !== opened) return;
  scrollTo(0, 0);
  page.querySelector(screenName === 'sinks' ? '.definition[open], [id^="sinks/"]' : '.definition[open]')?.scrollIntoView({ block: 'nearest' });
  // Somebody may have begun to type while the node was asked.
  if (!searching.contains(document.activeElement)) page.focus({ preventScroll: true });
}

/** Opens what the address says: a screen, or a link that signs in. */
async function start() {
  say('');
  await Promise.all([...new Set(['en', ownLanguage()])].map(loadCatalogue));
  useLanguage(ownLanguage());
  if (isAlarmLink()) return open();
  const invitation = linkPage();
  if (invitation) {
    stop();
    screen = undefined;
    return show(invitation);
  }
  const why = await openLink();
  const unreachable = signedIn() ? '' : await resume();
  if (!signedIn() && (why || unreachable)) return askForToken(why || unreachable);
  await open();
  if (why) say(why);
}

/** Asks nothing more, and draws no answer that is on its way. */
function stop() {
  clearTimeout(timer);
  asking++;
  isAsking = false;
}

/** Asks anew and draws what is different. Nothing is asked or followed while nobody looks. @param {Set<string> | null} [because] Kinds of events. */
async function refresh(because = null) {
  stop();
  const asked = visit, shown = screen, number = asking;
  if (document.hidden || !shown || !signedIn() && !isAlarmLink()) return unfollow();
  let next = shown.every(undefined);
  heard = new Set();
  isAsking = true;
  try {
    const data = await shown.load(asked, because?.has('reset') ? null : because);
    if (asking !== number) return;
    asked.data = data;
    answeredAt = Date.now();
    failingSince = 0;
    silent.replaceChildren();
    const stream = shown.stream?.(asked);
    if (stream) follow(stream, hear);
    else unfollow();
    next = shown.every(data);
    show(shown.draw(asked));
  } catch (refusal) {
    if (asking !== number) return;
    if (!(refusal instanceof Refusal)) throw refusal;
    if (refusal.isSignedOut) {
      stop();
      unfollow();
      forget();
      return askForToken(refusal.code === 'no-role' ? refusal.message : t('Your session has expired or was revoked. Sign in again.'));
    }
    failingSince ||= Date.now();
    if (refusal.isPassing) next = RETRY_MS;
    if (!refusal.isPassing) show([h('h1', t('Could not load this page')), notice('Error', refusal.message)]);
    else if (Date.now() - failingSince >= SILENT_MS) updateChildren(silent, [silence(refusal)]);
  }
  isAsking = false;
  if (heard.size && !failingSince) askSoon();
  else timer = setTimeout(refresh, next);
}

/** Has the screen ask anew where an event concerns it. Many events make one question. @param {import('./types.d.ts').StreamEvent} event */
function hear(event) {
  if (event.kind !== 'reset' && screen?.concerns?.(event, visit.data) === false) return;
  const isFirst = heard.size === 0;
  heard.add(event.kind);
  if (isFirst && !isAsking && !failingSince) askSoon();
}

function askSoon() {
  clearTimeout(timer);
  timer = setTimeout(() => refresh(heard), answeredAt + EVENTS_PAUSE_MS - Date.now());
}

/** @param {Refusal} refusal */
const silence = refusal => notice(
  refusal.status === 0 ? t('No response from this node since {time}', { time: when(answeredAt) }) : t('The cluster has been unavailable since {time}', { time: when(answeredAt) }),
  t('Any data below is from that time. Stores keep working, and no reports are lost.'),
  !may('operate') ? '' : refusal.status === 0 ? 'Retrying every second. You can also open the console on any other node.'
    : `Retrying every second; run twinctl doctor to diagnose the problem. Last error: ${refusal.message}`);

search(searching);
// The address goes on naming the screen.
document.querySelector('.skip')?.addEventListener('click', event => {
  event.preventDefault();
  page.focus();
});
document.getElementById('said')?.addEventListener('click', () => say(''));
addEventListener('hashchange', start);
document.addEventListener('visibilitychange', () => refresh());
start();
