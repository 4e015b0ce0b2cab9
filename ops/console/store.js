// A store: its problems, its devices by kind and as a list, gateways and uplink.
import { isOnline } from './availability.js';
import { boxesSection, loadBoxes } from './boxes.js';
import { lapseSection, loadLapses } from './coverage.js';
import { deviceList } from './device-list.js';
import { loadPage } from './device-pages.js';
import { kindSections, loadKinds, unknownDevices } from './kinds.js';
import { isLive } from './live.js';
import { loadMutes, muting } from './mutes.js';
import { Refusal, get, getOr, isLimited, may, path } from './node.js';
import { criticalHeadline, loadOpenAlarms } from './open-alarms.js';
import { loadOverruledEdits, overruledEdits } from './overruled-edits.js';
import { asked, count, counted, facts, folded, h, link, mark, notice, section, technical, to, when } from './parts.js';
import { convergence, setAt } from './progress.js';
import { picture } from './store-picture.js';
import { profileSection } from './store-profile.js';
import { contentTransfers, loadTransfers } from './transfers.js';
import { devicesOf, loadTitles, name, told, troubles } from './trouble.js';
import { deviceTitle, loadDevices } from './vocabulary.js';
import { current, t } from './words.js';

/** A filtered list is kept this long for each request that it took. */
const KEPT_MS = 3_000;
/** As the node counts in the summary. */
const LATE_AFTER_MS = 15 * 60_000;

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').TwinPage} TwinPage */
/** @typedef {{ says: string, fits: (twin: Twin, now: number) => boolean, and?: string }} Filter */

/** The lists behind the store's numbers: the devices that fit. @type {Map<string | null, Filter>} */
const filters = new Map(/** @type {[string, Filter][]} */ ([
  ['unapplied', { says: 'are out of sync', fits: twin => convergence(twin).some(({ state }) => waits(state)) }],
  ['late', { says: 'have been out of sync for more than 15 minutes', fits: (twin, now) => convergence(twin).some(({ state, pointer }) => waits(state) && now - setAt(twin, pointer) > LATE_AFTER_MS) }],
  ['rejected', { says: 'rejected a value', fits: twin => convergence(twin).some(({ state }) => state === 'rejected') }],
  ['held', { says: 'keep values that are newer than the restored backup', fits: () => true, and: ' AND held = true' }],
  ['offline', { says: 'are offline', fits: twin => twin.availability?.state === 'offline' || !isOnline(twin) && !!twin.lastActivityTime }],
  ['faulty', { says: 'have a sensor fault', fits: ({ availability }) => availability?.state !== 'offline' && !!availability?.unknown }],
]));
const waits = (/** @type {string} */ state) => state === 'pending' || state === 'delivered';

/** @param {string} site @param {Filter | undefined} filter @param {number} now @returns {import('./types.d.ts').Selection} */
const selection = (site, filter, now) => ({ site: filter?.and ? undefined : site, condition: `site = '${site}'${filter?.and ?? ''}`, keep: filter && (twin => filter.fits(twin, now)) });

/** Why a gateway holds the uplink, as the REST names it. @type {Record<string, string>} */
const reasons = {
  free: 'first gateway that offered to be the proxy',
  pinned: 'configured as the preferred proxy',
  'holder-silent': 'the previous proxy stopped responding',
  'reached-by-more': 'reachable by more gateways than the previous proxy',
  'holder-left': 'the previous proxy was stopped',
  'holder-removed': 'the previous proxy was removed',
  'mode-changed': 'the uplink mode was changed',
};
/** What keeps the preferred gateway from holding the uplink. @type {Record<string, string>} */
const lacks = {
  session: 'offline',
  'lan-address': 'no LAN address, so the other gateways cannot reach it',
  'reached-by-fewer': 'reachable by fewer gateways than the current proxy',
};

/**
 * @type {import('./types.d.ts').Screen<{ site: import('./types.d.ts').Site, summary: import('./types.d.ts').SiteSummary, now: number, twins: TwinPage,
 *   boxes: import('./boxes.js').Box[], alarms: import('./types.d.ts').OpenAlarms, mutes: import('./types.d.ts').Mute[],
 *   edits: import('./overruled-edits.js').Edit[] | null, kinds: import('./types.d.ts').DeviceKind[], unknown: import('./types.d.ts').UnknownDevice[],
 *   lapses: import('./coverage.js').Lapse[], transfers: import('./transfers.js').Transfers | null } | null>}
 */
export const store = {
  isTranslated: true,
  // No event tells of backlogs, or that the devices were counted anew.
  every: data => data?.summary.twins === null ? 1_000 : isLive() ? 10_000 : 5_000,
  stream: ({ id, data }) => data && path`/events?site=${id}&reports=false`,
  concerns: ({ kind, deviceId }, data) => kind === 'gateway' || kind === 'alarm' || kind === 'created' && !data?.twins.next
    || kind !== 'event' && data?.twins.twins.some(twin => twin.deviceId === deviceId) === true,
  async load({ id, query, data }) {
    const filter = filters.get(query.get('only'));
    try {
      const [site, { at, sites: [summary] }, alarms, edits, transfers, mutes, { items: unknown }] = await Promise.all([get(path`/sites/${id}`), get(path`/sites:summary?site=${id}`), loadOpenAlarms(id),
        loadOverruledEdits(id), loadTransfers(id), loadMutes(id), getOr(path`/sites/${id}/unknown-devices`, { items: [] }), loadTitles()]);
      // The node's clock says what is late, not the browser's.
      const now = Date.parse(at), kept = data?.twins, isFresh = filter && kept?.readAt && Date.now() - kept.readAt < (kept.requests ?? 0) * KEPT_MS;
      const boxes = filter ? [] : await loadBoxes(site, id), kinds = filter ? [] : await loadKinds(id, data?.kinds ?? []);
      const twins = isFresh ? kept : await loadPage(selection(id, filter, now), query);
      await loadDevices([...twins.twins, ...alarms.items.slice(0, 1), ...mutes, ...summary.problems ?? []].map(one => one.deviceId), id);
      return { site, summary, now, alarms, boxes, edits, transfers, mutes, kinds, unknown, lapses: await loadLapses(summary), twins };
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 404) return null;
      throw refusal;
    }
  },
  draw(visit) {
    const { id, query, data } = visit;
    if (!data) {
      return [h('h1', `Store ${id} not found`), notice('What you can do', link(to('stores'), 'Browse all stores'),
        may('operate') && ['Create the store: ', h('code', `twinctl site put ${id}`)])];
    }
    const { site, summary, twins, alarms } = data, { uplink, place } = site, counts = summary.twins;
    const filter = filters.get(query.get('only'));
    const hasKinds = data.kinds.some(kind => kind.twins.length), isPlain = hasKinds && !may('operate');
    current.site = id;
    const devices = section(hasKinds ? t('All devices') : t('Devices'), deviceList(visit, selection(id, filter, data.now), twins, false,
      filter ? 'None.' : 'No devices yet. Register devices with twinctl, or let a gateway enrol them.'));
    if (filter) {
      return [h('h1', 'Devices in ', name(summary), ` that ${filter.says}`),
        h('p', { class: 'lead' }, `Updated ${when(twins.readAt || Date.now())}. `, link(to('store', id), 'Back to the store')), devices];
    }
    const found = troubles(summary);
    const network = [
      site.gateways.length > 0 ? section('Gateways', picture(site, counts))
        : may('operate') && notice('Add a gateway', h('code', `twinctl gateway add --site ${id} --name gw-01 --out gw-01.json`), 'Then start the gateway with that credentials file.'),
      boxesSection(site, data.boxes),
      h('div', { class: 'even' },
        section('Uplink', facts(uplink.mode === 'each' ? [
          ['Mode', 'each gateway connects directly'], ['Connections', count(uplink.connections)],
        ] : [
          ['Proxy', uplink.holder ? `${uplink.holder}${uplink.since ? `, since ${when(uplink.since)}` : ''}` : 'none'],
          ['Reason', reasons[uplink.why ?? ''] ?? uplink.why ?? 'no gateway has offered to be the proxy yet'],
          ['Preferred proxy', uplink.proxy ? `${uplink.proxy}${uplink.proxyLacks ? ` (${lacks[uplink.proxyLacks] ?? uplink.proxyLacks})` : ''}` : 'none'],
          ['Connections', count(uplink.connections), (uplink.connections ?? 0) > 1 ? ', so the uplink is not shared' : ''],
        ])),
        place && !isLimited() && section('Placement', facts([
          ['Cell', may('operate') ? link(to('cluster'), place.cell) : place.cell, place.node ? `, led by ${place.node}` : ', without a leader'],
          ['Since', place.since ? when(place.since) : 'the store was created'],
          ...place.reason ? [['Reason', place.reason]] : [],
          ...place.moving ? [['Moving to', place.moving]] : [],
        ]))),
      contentTransfers(id, data.transfers),
    ];
    return [
      h('h1', name(summary), !isPlain && summary.title && [' ', h('small', id)], !isPlain && criticalHeadline(alarms.items, true)),
      found.length ? h('div', found.map(one => h('div', { class: 'reason' }, mark(one.kind), h('div', h('p', h('strong', told(one))),
        h('p', one.todo, one.device && [' ', link(to('device', one.device), t('Open {device}', { device: deviceTitle(one.device) }))]), one.kind === 'silent' && offlineGateways(site)))))
        : h('p', { class: 'lead' }, !site.gateways.length ? 'No gateways yet.' : counts ? isPlain ? t('No problems.') : 'No problems: all gateways are online, and no device is unwatched, offline, faulty, or out of sync for more than 15 minutes.' : t('Checking…')),
      h('div', muting(id, null, data.mutes, visit.again), unknownDevices(id, data.unknown, visit.again)),
      h('div', kindSections(data.kinds, alarms.items, data.lapses, data.now)),
      devices,
      technical(isPlain,
        h('div', lapseSection(data.lapses)),
        h('div', { class: 'even' },
          section('Summary', !counts ? h('p', { class: 'soft' }, 'Counting devices…') : facts([
            ['Devices', counted(counts.total, asked(`site = '${id}'`))],
            ['Offline', counted(counts.offline ?? 0, devicesOf(id, 'offline'))],
            ['With a sensor fault', counted(counts.sensorFaults ?? 0, devicesOf(id, 'faulty'))],
            ...Object.entries(counts.unwatched ?? {}).map(([cause, n]) => [`Unwatched (${cause})`, count(n)]),
            ['Out of sync', counted(counts.unapplied, devicesOf(id, 'unapplied'))],
            ['Out of sync for more than 15 minutes', counted(counts.late, devicesOf(id, 'late'))],
            ['Rejected a value', counted(counts.rejected, devicesOf(id, 'rejected'))],
            ['Open alarms', link(`#/alarms?site=${id}`, alarms.isComplete ? count(alarms.items.length) : 'Show')],
            ['Record for inspections', link(to('report', id), 'Report')],
          ])),
          profileSection(site, visit.again)),
        h('div', overruledEdits(id, data.edits)),
        may('operate') ? h('div', network) : folded('network', 'Gateways and uplink', network)),
    ];
  },
};

/** Names the offline gateways, unless all are. @param {import('./types.d.ts').Site} site */
function offlineGateways({ gateways }) {
  const names = gateways.filter(gateway => !gateway.connected).map(({ name, title }, at) => [at > 0 && ', ', name, title && [' (', title, ')']]);
  return names.length > 0 && names.length < gateways.length && h('p', 'Offline: ', names, '.');
}
