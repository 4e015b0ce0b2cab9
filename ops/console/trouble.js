// A store in words: what people call it, what is wrong with it, and what to do about that.
import { get } from './node.js';
import { link, to } from './parts.js';

/**
 * The kinds of the node's problems, the worst first. `only` is the filter that lists the affected devices. A store whose first problem
 * `isState` needs no attention.
 * @type {Record<string, { problem: string, name: string, only?: string, isState?: boolean }>}
 */
export const kinds = {
  cut: { problem: 'offline', name: 'offline' },
  alarm: { problem: 'alarms', name: 'with alarms' },
  blind: { problem: 'unwatched', name: 'with unwatched devices' },
  dead: { problem: 'devices-offline', name: 'with offline devices', only: 'offline' },
  probe: { problem: 'sensor-faults', name: 'with sensor faults', only: 'faulty' },
  box: { problem: 'box-faults', name: 'with a faulty box' },
  kept: { problem: 'held', name: 'with held devices', only: 'held' },
  refused: { problem: 'rejected', name: 'with rejected values', only: 'rejected' },
  late: { problem: 'late', name: 'with late devices', only: 'late' },
  silent: { problem: 'partly-offline', name: 'partly offline' },
  unregistered: { problem: 'refused-devices', name: 'with unregistered devices' },
  backlog: { problem: 'backlog', name: 'with a backlog' },
  unknown: { problem: '', name: 'with other problems' },
  planned: { problem: 'planned', name: 'being installed', isState: true },
  closed: { problem: 'closed', name: 'closed', isState: true },
  archived: { problem: 'archived', name: 'archived', isState: true },
};
const order = Object.keys(kinds);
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

/** The address of a list of a store's devices. @param {string} id @param {string} only */
export const devicesOf = (id, only) => `${to('store', id)}?only=${only}`;

/** What a trouble says, its number of devices as a link to them. @param {Trouble} trouble */
export const told = ({ says, href }) => {
  const [number] = says.match(/^\S+ devices?/) ?? [];
  return href && number ? [link(href, number), says.slice(number.length)] : says;
};

/** Orders troubles: the heavier one is worse. @param {Trouble} trouble */
export const weight = ({ kind, size }) => (order.length - order.indexOf(kind)) * 1e9 + size;

/** The node's verdict on a store, the worst trouble first. @param {SiteSummary} site @returns {Trouble[]} */
export function troubles({ id, problems }) {
  if (!problems) return [{ kind: 'unknown', size: 0, says: 'The status is unknown.', todo: 'The node that serves the store runs an earlier release. Finish the upgrade.' }];
  return problems.map(({ kind: problem, count, since, deviceId, severity, message, remedy }) => {
    const kind = order.find(kind => kinds[kind].problem === problem) ?? 'unknown', { only } = kinds[kind];
    // A store that has not connected since a failover comes after those that are known to be offline.
    const size = kind === 'cut' && !since ? 0 : count + (severity === 'critical' ? CRITICAL_WEIGHT : 0);
    return { kind, since, size, says: message, todo: remedy, device: deviceId, href: only && devicesOf(id, only) };
  });
}
