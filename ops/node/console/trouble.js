// A store in words: what people call it, what is wrong with it, and what to do about that.
import { get } from './node.js';
import { link, many, to, when } from './parts.js';

/** Kinds of trouble, the worst first. @type {Record<string, { name: string }>} */
export const kinds = {
  cut: { name: 'offline' },
  alarm: { name: 'with alarms' },
  refused: { name: 'with rejected values' },
  late: { name: 'with late devices' },
  silent: { name: 'partly offline' },
  backlog: { name: 'with a backlog' },
};
const order = Object.keys(kinds);
/** Reports that wait longer than this in a gateway are told. */
const BACKLOG_AGE_MS = 60_000;
/** Puts a store with a critical alarm before those with many minor ones. */
const CRITICAL_WEIGHT = 1e6;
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
  const summary = await get('/sites:summary?partial=true');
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

/** @param {SiteSummary} site @param {import('./types.d.ts').OpenAlarms} open @returns {Trouble | undefined} */
function alarmTrouble({ id, twins }, { items, isComplete }) {
  const own = items.filter(alarm => alarm.site === id), latest = isComplete ? null : twins?.latestAlarm;
  const worst = own[0] ?? (latest && { ...latest, openedAt: latest.at }), size = own.length || (twins?.alarms ?? 0);
  if (!worst) return undefined;
  const { name, deviceId, severity, openedAt } = worst;
  return { kind: 'alarm', since: openedAt, size: size + (severity === 'critical' ? CRITICAL_WEIGHT : 0), device: deviceId,
    says: `${size > 1 ? `${many(size, 'open alarm')}. ` : ''}${severity[0].toUpperCase()}${severity.slice(1)} alarm${deviceId ? ` on ${deviceId}` : ''}: ${name}`,
    todo: 'An alarm stays open until its device or rule clears it, or you do.' };
}

/** All troubles of a store, the worst first; none: it is healthy. @param {SiteSummary} site @param {import('./types.d.ts').OpenAlarms} alarms */
export function troubles(site, alarms) {
  const { late = 0, lateSince, lateDeviceId, rejected = 0, rejectedDeviceId, mqtt = 0, mqttConnected } = site.twins ?? {};
  const offline = site.gateways - site.connected, isCut = offline > 0 && !site.connected, alarm = alarmTrouble(site, alarms);
  const checkLine = 'Call the store: its router, internet connection or power is probably down.';
  // The node itself is the gateway of MQTT devices, and stays connected without them.
  const mqttOutage = mqtt > 0 && !mqttConnected && { size: mqtt, says: mqtt === 1 ? 'The only MQTT device is offline.' : `All ${many(mqtt, 'MQTT device')} are offline.`, todo: checkLine };
  /** @type {Trouble[]} */
  const found = [];
  if (mqttOutage && site.gateways <= 1) found.push({ kind: 'cut', ...mqttOutage });
  else if (isCut) {
    const says = `${offline === 1 ? 'The only gateway is' : offline === 2 ? 'Both gateways are' : `All ${offline} gateways are`} offline.`;
    found.push(site.awaySince
      ? { kind: 'cut', since: site.awaySince, size: site.gateways, says, todo: `${checkLine} No data is lost: reports are queued in the gateways, and changes in the cluster.` }
      : { kind: 'cut', size: 0, says, todo: `No gateway has connected since the last failover or restart. ${checkLine} If the store is new, start its gateways.` });
  }
  if (alarm) found.push(alarm);
  if (rejected) {
    found.push({ kind: 'refused', size: rejected, says: `${many(rejected, 'device')} rejected a value${rejected === 1 ? '' : `, including ${rejectedDeviceId}`}.`,
      device: rejectedDeviceId, href: devicesOf(site.id, 'rejected'), todo: 'The device’s page shows the reason. Set a value that the device accepts.' });
  }
  if (late) {
    found.push({ kind: 'late', since: lateSince, size: late, says: `${many(late, 'device has', 'devices have')} been out of sync for more than 15 minutes.`,
      device: lateDeviceId, href: devicesOf(site.id, 'late'),
      todo: !site.gateways ? 'The store has no gateway to deliver the values.' : offline ? 'Reconnect the offline gateways. Pending values are then delivered automatically.'
        : 'All gateways are online. Check the devices’ batteries and radio range.' });
  }
  if (mqttOutage && site.gateways > 1 && !isCut) found.push({ kind: 'silent', ...mqttOutage, todo: 'Check their power and network connection.' });
  if (offline && !isCut) {
    found.push({ kind: 'silent', since: site.awaySince, size: offline, says: `${offline} of ${site.gateways} gateways ${offline === 1 ? 'is' : 'are'} offline.`,
      todo: 'Check power and cables. Devices in range of another gateway keep working.' });
  }
  // The backlog of offline gateways is out of date.
  if (!isCut && site.oldestMessageMs > BACKLOG_AGE_MS) {
    const since = Date.now() - site.oldestMessageMs;
    found.push({ kind: 'backlog', since, size: site.backlogMessages, says: `${many(site.backlogMessages, 'report is', 'reports are')} queued in the gateways, the oldest since ${when(since)}.`,
      todo: 'The store’s connection is slow or congested. Alarms are sent before reports.' });
  }
  return found;
}
