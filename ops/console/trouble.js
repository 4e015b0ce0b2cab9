// A store in words: what people call it, what is wrong with it, and what to do about that.
import { alarmTitle, titlePattern } from './alarm-words.js';
import { get, may } from './node.js';
import { link, to } from './parts.js';
import { deviceTitle, loadDevices } from './vocabulary.js';
import { current, t } from './words.js';

/**
 * The kinds of the node's problems, the worst first. Without a `status`, one is a warning, or has its alarm's severity. `only` is the filter that lists
 * the affected devices. A store whose first problem `isState` needs no attention.
 * @type {Record<string, { problem: string, name: string, status?: string, only?: string, isState?: boolean }>}
 */
export const kinds = {
  cut: { problem: 'offline', name: 'offline', status: 'offline' },
  alarm: { problem: 'alarms', name: 'with alarms' },
  blind: { problem: 'unwatched', name: 'with unwatched devices', status: 'unwatched', only: 'unwatched' },
  dead: { problem: 'devices-offline', name: 'with offline devices', status: 'major', only: 'offline' },
  probe: { problem: 'sensor-faults', name: 'with sensor faults', status: 'major', only: 'faulty' },
  box: { problem: 'box-faults', name: 'with a faulty box', status: 'major' },
  kept: { problem: 'held', name: 'with held devices', only: 'held' },
  refused: { problem: 'rejected', name: 'with rejected values', only: 'rejected' },
  late: { problem: 'late', name: 'with late devices', only: 'late' },
  silent: { problem: 'partly-offline', name: 'partly offline' },
  unregistered: { problem: 'refused-devices', name: 'with unregistered devices' },
  backlog: { problem: 'backlog', name: 'with a backlog' },
  unshared: { problem: 'uplink-not-shared', name: 'without a shared uplink' },
  unknown: { problem: '', name: 'with other problems' },
  planned: { problem: 'planned', name: 'being installed', status: 'closed', isState: true },
  closed: { problem: 'closed', name: 'closed', status: 'closed', isState: true },
  archived: { problem: 'archived', name: 'archived', status: 'closed', isState: true },
};
const order = Object.keys(kinds);
/** The worst first. */
const STATUSES = ['critical', 'offline', 'major', 'unwatched', 'warning', 'closed'];
/** Titles seldom change, and the summary that has them is large. */
const TITLES_EVERY_MS = 10 * 60_000;
/** A screen waits no longer for titles: ids do as well. */
const TITLES_WAIT_MS = 1_000;
const PROBLEM_TITLES_MAX = 500;

/** @typedef {import('./types.d.ts').SiteSummary} SiteSummary @typedef {import('./types.d.ts').Trouble} Trouble */

/** What people call a store. @param {SiteSummary} site */
export const name = site => site.title ?? site.id;

/** Every cluster has the store `default` from the beginning, which is not shown until it is used. @param {SiteSummary} site */
export const isUsed = site => site.id !== 'default' || Boolean(site.gateways || site.twins?.total);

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

/** A store's title where that is known, or else its id. @param {string} id */
export const storeTitle = id => titles.get(id) ?? id;

/** A link to a store, by its title where that is known. @param {string} id */
export const storeLink = id => link(to('store', id), storeTitle(id));

/** The address of a list of a store's devices. @param {string} id @param {string} only */
export const devicesOf = (id, only) => `${to('store', id)}?only=${only}`;

/** What a trouble says, its number of devices as a link to them. @param {Trouble} trouble */
export const told = ({ says, href }) => {
  const [number] = says.match(/^\S+ devices?/) ?? [];
  return href && number ? [link(href, number), says.slice(number.length)] : says;
};

/** One whose beginning is not known comes last, such as a store that has not connected since a failover. @param {Trouble} trouble */
const began = ({ since }) => since ? new Date(since).getTime() : Number.MAX_SAFE_INTEGER;

/** The worst trouble first, and of equal ones the older. @param {Trouble} a @param {Trouble} b */
export const byWeight = (a, b) => STATUSES.indexOf(a.status) - STATUSES.indexOf(b.status) || order.indexOf(a.kind) - order.indexOf(b.kind) || began(a) - began(b);

/** The node's verdict on a store: its state if it has one, or else the worst trouble first. @param {SiteSummary} site @returns {Trouble[]} */
export function troubles({ id, problems }) {
  const all = problems.map(found => {
    const { kind: problem, count: size, since, deviceId, severity, remedy } = found, isPlain = (current.language !== 'en' || problem === 'unwatched') && !may('operate');
    const kind = order.find(kind => kinds[kind].problem === problem) ?? 'unknown', { only, status = kind === 'alarm' && severity || 'warning' } = kinds[kind];
    const todo = !isPlain ? remedy : problem === 'unwatched' ? t('alarm.unwatched.instruction') : '';
    return { kind, status, since, size, says: isPlain ? problemText(found) : withTitles(found), todo, device: deviceId, href: only && devicesOf(id, only) };
  });
  return kinds[all[0]?.kind]?.isState ? all : all.sort(byWeight);
}

/** The node's message, with titles in place of its device's id and its alarm's name. @param {import('./types.d.ts').SiteProblem} problem */
function withTitles({ kind, message, deviceId }) {
  const [, total, name] = kind === 'alarms' && message.match(/^(.*?)\w+ alarm(?: on \S+)?: (.*)$/) || [];
  const alarm = name && ['rule', 'system'].map(source => ({ name, source, deviceId })).find(titlePattern);
  if (alarm) return total + alarmTitle(alarm);
  return deviceId ? message.replace(/(?<=(?:,|on|including) )[^\s,]+?(?=[.:]?(?: |$))/g, word => word === deviceId ? deviceTitle(word) : word) : message;
}

/** A problem in a manager's words. @param {import('./types.d.ts').SiteProblem} problem */
export const problemText = ({ kind, count }) => ({
  offline: t('The store is offline. Check its power and internet connection.'),
  'partly-offline': t('A part of the store is offline.'),
  alarms: t('{count} open alarms', { count }),
  // Without a count, since one device can be in several of these problems.
  unwatched: t('alarm.unwatched.title'),
  'devices-offline': t('Devices that are offline: {count}', { count }),
  'sensor-faults': t('Devices with a sensor fault: {count}', { count }),
  rejected: t('Devices that rejected a value: {count}', { count }),
  late: t('Devices that still lack a new value: {count}', { count }),
  backlog: t('Readings arrive late.'),
  planned: t('Not open yet'),
  closed: t('Closed'),
})[kind] ?? t('There is a technical problem. Tell your IT contact.');

/** Loads the titles for the first stores' problems, without delaying the screen for long. @param {SiteSummary[]} sites @param {{ deviceId: string | null }[]} alarms @param {() => void} [loaded] Called even after the wait is over. */
export const loadProblemTitles = (sites, alarms, loaded) => Promise.race([
  loadDevices([sites.flatMap(({ problems = [] }) => problems), alarms].flatMap(all => all.slice(0, PROBLEM_TITLES_MAX)).map(one => one.deviceId)).then(loaded),
  new Promise(resolve => setTimeout(resolve, TITLES_WAIT_MS))]);
