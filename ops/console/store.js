// A store: its problems, its devices, and its connection.
import { isOnline } from './availability.js';
import { boxesSection, loadBoxes } from './boxes.js';
import { connectionCard, loadSurroundings, placementCard } from './connection.js';
import { loadLapses } from './coverage.js';
import { deviceList } from './device-list.js';
import { loadPage } from './device-pages.js';
import { chosenKind, kindSwitch, kindTable, loadKinds, loadSeries, unknownDevices } from './kinds.js';
import { card, head } from './layout.js';
import { isLive } from './live.js';
import { loadMutes, muteButton, muteLines } from './mutes.js';
import { EDIT_TIMEOUT_MS, Refusal, ask, get, may, path } from './node.js';
import { loadOpenAlarms } from './open-alarms.js';
import { loadOverruledEdits, overruledEdits } from './overruled-edits.js';
import { dialog, h, link, notice, technical, to, when } from './parts.js';
import { convergence, setAt } from './progress.js';
import { loadWorstAlarm, problemsCard } from './store-problems.js';
import { contentTransfers, loadTransfers } from './transfers.js';
import { devicesOf, loadTitles, name, troubles } from './trouble.js';
import { literal, loadDevices } from './vocabulary.js';
import { current, t } from './words.js';

/** A filtered list is kept this long for each request that it took. */
const KEPT_MS = 3_000;
/** As the node counts in the summary. */
const LATE_AFTER_MS = 15 * 60_000;
/** The ids of more devices might exceed a query's size. */
const UNWATCHED_LISTED_MAX = 50;

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').Store} Store @typedef {import('./types.d.ts').Lapses} Lapses */
/** @typedef {{ says: string, fits?: (twin: Twin, now: number) => boolean, and?: (lapses: Lapses) => string }} Filter */

/** The lists behind the store's numbers: the devices that fit. @type {Map<string | null, Filter>} */
const filters = new Map(/** @type {[string, Filter][]} */ ([
  ['unapplied', { says: 'are out of sync', fits: twin => convergence(twin).some(({ state }) => waits(state)) }],
  ['late', { says: 'have been out of sync for more than 15 minutes', fits: (twin, now) => convergence(twin).some(({ state, pointer }) => waits(state) && now - setAt(twin, pointer) > LATE_AFTER_MS) }],
  ['rejected', { says: 'rejected a value', fits: twin => convergence(twin).some(({ state }) => state === 'rejected') }],
  ['held', { says: 'keep values that may be newer than the cluster’s', and: () => 'held = true' }],
  ['offline', { says: 'are offline', fits: twin => twin.availability?.state === 'offline' || !isOnline(twin) && !!twin.lastActivityTime }],
  ['faulty', { says: 'have a sensor fault', fits: ({ availability }) => availability?.state !== 'offline' && !!availability?.unknown }],
  ['unwatched', { says: 'are unwatched', and: lapses => `deviceId IN [${['', ...unwatchedIds(lapses).slice(0, UNWATCHED_LISTED_MAX)].map(literal)}]` }],
]));
const waits = (/** @type {string} */ state) => state === 'pending' || state === 'delivered';
const unwatchedIds = (/** @type {Lapses} */ { items }) => [...new Set(items.map(lapse => lapse.deviceId))];

/** @param {string} site @param {Filter | undefined} filter @param {Pick<Store, 'kind' | 'lapses' | 'now'>} data @returns {import('./types.d.ts').Selection} */
function selection(site, { fits, and } = { says: '' }, { kind, lapses, now }) {
  if (kind) return { condition: kind.condition };
  return and ? { condition: `site = '${site}' AND ${and(lapses)}` } : { site, condition: `site = '${site}'`, keep: fits && (twin => fits(twin, now)) };
}

/** @type {import('./types.d.ts').Screen<Store | null>} */
export const store = {
  isTranslated: ({ query }) => !may('operate') && !query.has('only'),
  // No event tells of backlogs, or that the devices were counted anew.
  every: data => data?.summary.twins === null ? 1_000 : isLive() ? 10_000 : 5_000,
  stream: ({ id, data }) => data && path`/events?site=${id}&reports=false`,
  concerns: ({ kind, deviceId }, data) => kind === 'gateway' || kind === 'alarm' || kind === 'created' && !data?.twins.next
    || kind !== 'event' && data?.twins.twins.some(twin => twin.deviceId === deviceId) === true,
  load: visit => load(visit).catch(refusal => refusal instanceof Refusal && refusal.status === 404 ? null : Promise.reject(refusal)),
  draw(visit) {
    const { id, query, data, again } = visit;
    if (!data) {
      return [h('h1', t('Store {store} not found', { store: id })), h('p', { class: 'lead' }, link(to('stores'), t('Stores'))),
        may('operate') && notice('Create the store', h('code', `twinctl site put ${id}`))];
    }

    current.site = id;
    const { site, summary, twins, alarms, kind, surroundings } = data, filter = filters.get(query.get('only'));
    const devices = card(t('Devices'), !filter && kindSwitch(visit, data.kinds, kind),
      kind ? kindTable(visit, data, kind) : deviceList(visit, selection(id, filter, data), twins, false, filter ? 'None.' : t('No devices yet.')));
    if (filter) {
      const isCut = query.get('only') === 'unwatched' && unwatchedIds(data.lapses).length > UNWATCHED_LISTED_MAX;
      return [head(['Devices in ', name(summary), ` that ${filter.says}`], [`Updated ${when(twins.readAt || Date.now())}. `, link(to('store', id), 'Back to the store')]),
        devices, isCut && notice(`Showing the first ${UNWATCHED_LISTED_MAX}`, ['List all with ', h('code', `twinctl coverage --site ${id}`)])];
    }

    const found = troubles(summary), buttons = h('div', { class: 'buttons' }, h('a', { class: 'button', href: to('report', id) }, t('Record')), muteButton(id, null, again), editButton(site, again));
    const main = [h('div', problemsCard(found, data.worstAlarm, alarms.items.length)), h('div', unknownDevices(id, data.unknown, again)), devices];
    const rest = h('div', boxesSection(site, data.boxes), overruledEdits(id, data.edits), contentTransfers(id, data.transfers));
    const connection = [connectionCard(site, summary.twins, surroundings.value), placementCard(surroundings.value)];
    return [
      head([name(summary), may('operate') && summary.title && [' ', h('small', id)]], lead(data, found.length > 0), buttons),
      muteLines(id, null, data.mutes, again),
      may('operate') ? h('div', { class: 'split' }, h('div', main, rest), h('div', connection)) : [main, technical(true, h('div', { class: 'even' }, connection), rest)],
    ];
  },
};

/** @param {import('./types.d.ts').Visit<Store | null>} visit @returns {Promise<Store>} */
async function load(visit) {
  const { id, query, data } = visit, filter = filters.get(query.get('only'));
  const [site, { at, sites: [summary] }, alarms, edits, transfers, mutes, { items: unknown }, surroundings] = await Promise.all([get(path`/sites/${id}`), get(path`/sites:summary?site=${id}`),
    loadOpenAlarms(id), loadOverruledEdits(id), loadTransfers(id), loadMutes(id), get(path`/sites/${id}/unknown-devices`), loadSurroundings(visit), loadTitles()]);
  const [lapses, worstAlarm] = await Promise.all([loadLapses(summary), filter ? null : loadWorstAlarm(alarms)]);

  // A node runs only a few queries at once. Its clock says what is late, not the browser's.
  const boxes = filter ? [] : await loadBoxes(site, id), kinds = filter ? [] : await loadKinds(visit, summary.twins?.total), kind = chosenKind(kinds, query), now = Date.parse(at);
  const kept = data?.twins, isFresh = filter && kept?.readAt && Date.now() - kept.readAt < (kept.requests ?? 0) * KEPT_MS;
  const twins = isFresh ? kept : await loadPage(selection(id, filter, { kind, lapses, now }), query);
  const [series] = await Promise.all([kind ? loadSeries(visit, twins.twins) : new Map(), loadDevices([...twins.twins, ...mutes, ...summary.problems].map(one => one.deviceId), id)]);

  return { site, summary, now, alarms, worstAlarm, boxes, edits, transfers, mutes, kinds, kind, series, unknown, lapses, surroundings, twins };
}

/** @param {Store} data @param {boolean} hasProblems */
function lead({ site: { id, gateways, timeZone, tags = {} }, summary: { twins }, lapses }, hasProblems) {
  if (!twins) return t('Checking…');
  const parts = [!hasProblems && gateways.length > 0 && t('No problems.').replace(/[.。]$/, ''), t('{count} devices', { count: twins.total }),
    twins.unapplied > 0 && link(devicesOf(id, 'unapplied'), t('{count} out of sync', { count: twins.unapplied })),
    lapses.items.length > 0 && link(devicesOf(id, 'unwatched'), `${t('Unwatched')}: ${unwatchedIds(lapses).length}${lapses.isComplete ? '' : '+'}`),
    ...may('operate') ? [timeZone, ...Object.entries(tags).map(([tag, value]) => `${tag}: ${value}`)] : []];
  return parts.filter(Boolean).map((part, at) => [at > 0 && ' · ', part]);
}

/** Edits a store's time zone and tags. @param {import('./types.d.ts').Site} site @param {() => void} reload */
function editButton({ id, tags = {}, timeZone }, reload) {
  const onclick = () => {
    const zone = h('input', { value: timeZone, placeholder: 'Europe/Berlin' }), text = h('textarea', { rows: 5, spellcheck: 'false' }, JSON.stringify(tags, null, 2));
    dialog(`Time zone and tags of ${id}`, [['Time zone (empty: UTC)', zone], ['Tags (JSON)', text]], 'Save', async () => {
      await ask('PUT', path`/sites/${id}`, { timeZone: zone.value.trim() || null, tags: JSON.parse(text.value) }, EDIT_TIMEOUT_MS).then(reload);
    });
  };
  return may('operate') && h('button', { onclick, 'aria-label': 'Edit time zone and tags' }, 'Edit');
}
