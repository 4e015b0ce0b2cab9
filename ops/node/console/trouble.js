// A store in words: what people call it, what is wrong with it, and what to do about that.
import { get } from './node.js';
import { link, many, to, when } from './parts.js';

/** Kinds of trouble, the worst first. @type {Record<string, { name: string }>} */
export const kinds = {
  cut: { name: 'cut off' },
  alarm: { name: 'with alarms' },
  refused: { name: 'with refused values' },
  late: { name: 'late' },
  silent: { name: 'partly silent' },
  backlog: { name: 'backlog' },
};
const order = Object.keys(kinds);
/** Reports that wait longer than this in a gateway are told. */
const BACKLOG_AGE_MS = 60_000;
/** Titles seldom change, and the summary that has them is large. */
const TITLES_EVERY_MS = 10 * 60_000;
/** A screen waits no longer for titles: ids do as well. */
const TITLES_WAIT_MS = 1_000;

/** @typedef {import('./types.d.ts').SiteSummary} SiteSummary @typedef {import('./types.d.ts').Trouble} Trouble */

/** What people call a store. @param {SiteSummary} site */
export const name = site => site.title ?? site.id;

/** Titles of stores by id. @type {Map<string, string | null | undefined>} */
let titles = new Map();
let titlesAskedAt = 0;

/** Asks for the summary of all stores, and keeps their titles. @returns {Promise<import('./types.d.ts').Summary>} */
export async function loadSummary() {
  titlesAskedAt = Date.now();
  const summary = await get('/sites:summary');
  titles = new Map(summary.sites.map((/** @type {SiteSummary} */ site) => [site.id, site.title]));
  return summary;
}

/** Renews the titles for a screen whose answers name stores by id. Never fails. */
export const loadTitles = () => Date.now() - titlesAskedAt > TITLES_EVERY_MS
  && Promise.race([loadSummary().catch(() => {}), new Promise(resolve => setTimeout(resolve, TITLES_WAIT_MS))]);

/** Forgets the titles, since the next token may see other stores. */
export function forgetTitles() {
  titles = new Map();
  titlesAskedAt = 0;
}

/** A link to a store, by its title where that is known. @param {string} id */
export const storeLink = id => link(to('store', id), titles.get(id) ?? id);

/** The address of a list of a store's devices. @param {string} id @param {'unapplied' | 'late' | 'rejected'} only */
export const devicesOf = (id, only) => `${to('store', id)}?only=${only}`;

/** What a trouble says, its number of devices as a link to them. @param {Trouble} trouble */
export const told = ({ says, href }) => {
  const [number] = says.match(/^\S+ devices?/) ?? [];
  return href && number ? [link(href, number), says.slice(number.length)] : says;
};

/** Orders troubles: the heavier one is worse. @param {Trouble} trouble */
export const weight = ({ kind, size }) => (order.length - order.indexOf(kind)) * 1e9 + size;

/** All troubles of a store, the worst first; none: it is well. @param {SiteSummary} site */
export function troubles(site) {
  const { late = 0, lateSince, lateDeviceId, rejected = 0, rejectedDeviceId, alarms = 0, latestAlarm } = site.twins ?? {};
  const away = site.gateways - site.connected, isCut = away > 0 && !site.connected;
  /** @type {Trouble[]} */
  const found = [];
  if (isCut) {
    const says = `${away === 1 ? 'Its only gateway is' : away === 2 ? 'Both gateways are' : `All ${away} gateways are`} away.`;
    found.push(site.awaySince
      ? { kind: 'cut', since: site.awaySince, size: site.gateways, says,
        todo: 'Call the store: most likely the router, the line or the power is off. Nothing is lost: reports wait in the gateways, and changes here.' }
      : { kind: 'cut', size: 0, says,
        todo: 'Since when is not known: this node has led for a shorter time, or they never came. If the store is new, start its gateways with their credentials. If not, call it: most likely the router, the line or the power is off.' });
  }
  if (latestAlarm) {
    const { name, deviceId, at } = latestAlarm;
    found.push({ kind: 'alarm', since: at, size: alarms, says: `${many(alarms, 'device')} with an alarm, the latest ${name} of ${deviceId}.`, device: deviceId,
      href: alarms === 1 ? to('device', deviceId) : undefined,
      todo: 'Open the device for what it says. An alarm goes once the device says that it is over, and after 24 hours.' });
  }
  if (rejected) {
    found.push({ kind: 'refused', size: rejected, says: `${many(rejected, 'device refuses', 'devices refuse')} a value${rejected === 1 ? '' : `, among them ${rejectedDeviceId}`}.`,
      device: rejectedDeviceId, href: devicesOf(site.id, 'rejected'), todo: 'Its page says why, as far as the device told. Set a value that it takes.' });
  }
  if (late) {
    found.push({ kind: 'late', since: lateSince, size: late, says: `${many(late, 'device lacks', 'devices lack')} what ${late === 1 ? 'it' : 'they'} should have for more than 15 minutes.`,
      device: lateDeviceId, href: devicesOf(site.id, 'late'),
      todo: !site.gateways ? 'The store has no gateway that could bring it.' : away ? 'Bring back the gateways that are away: what waits then goes out by itself.'
        : 'Their gateways are connected: look at the devices’ batteries and range.' });
  }
  if (away && !isCut) {
    found.push({ kind: 'silent', since: site.awaySince, size: away, says: `${away} of ${site.gateways} gateways ${away === 1 ? 'is' : 'are'} away.`,
      todo: 'Look at power and cable there. Its devices go on through others in reach.' });
  }
  // Gateways that are away tell nothing new of their backlog.
  if (!isCut && site.oldestMessageMs > BACKLOG_AGE_MS) {
    const since = Date.now() - site.oldestMessageMs;
    found.push({ kind: 'backlog', since, size: site.backlogMessages, says: `${many(site.backlogMessages, 'report waits', 'reports wait')} in the gateways, the oldest since ${when(since)}.`,
      todo: 'The line is slow, or something else uses it. Alarms go first, reports as there is room.' });
  }
  return found;
}
