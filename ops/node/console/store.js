// A store: its gateways, who holds the uplink and why, what waits where, and its devices.
import { isLive } from './live.js';
import { Refusal, get, may, path } from './node.js';
import { picture } from './store-picture.js';
import { asked, count, counted, facts, h, link, mark, notice, section, state, table, to, when } from './parts.js';
import { devicesOf, name, told, troubles } from './trouble.js';
import { convergence, setAt } from './progress.js';

const DEVICES_SHOWN = 25;
/** No question asks for the state of any property, so a filtered list reads the store's twins: so many a request, in so many requests at most. */
const SIFTED_TWINS = 200, SIFTED_REQUESTS_MAX = 50;
/** A filtered list is kept this long for each request that it took. */
const KEPT_MS = 3_000;
/** As the node counts in the summary. */
const LATE_AFTER_MS = 15 * 60_000;

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').TwinPage} TwinPage */
/** @typedef {{ says: string, fits: (property: ReturnType<typeof convergence>[0], twin: Twin, now: number) => boolean }} Filter */

/** The lists behind the store's numbers: the devices that have such a property. @type {Map<string | null, Filter>} */
const filters = new Map([
  ['unapplied', { says: 'lack something that they should have', fits: ({ state }) => waits(state) }],
  ['late', { says: 'have lacked something for more than 15 minutes', fits: ({ state, pointer }, twin, now) => waits(state) && now - setAt(twin, pointer) > LATE_AFTER_MS }],
  ['rejected', { says: 'refuse a value', fits: ({ state }) => state === 'rejected' }],
]);
const waits = (/** @type {string} */ state) => state === 'pending' || state === 'delivered';

/** Why a gateway holds the uplink, as the REST names it. @type {Record<string, string>} */
const reasons = {
  free: 'nobody held it, and it asked first',
  pinned: 'it was chosen for it',
  'holder-silent': 'the one before fell silent',
  'reached-by-more': 'more of its neighbours reach it than the one before',
  'holder-left': 'the one before was stopped',
  'holder-removed': 'the one before was removed',
  'mode-changed': 'the way was changed',
};
/** What keeps the chosen gateway from holding the uplink. @type {Record<string, string>} */
const lacks = {
  session: 'it is away',
  'lan-address': 'the others of the store cannot reach it: it needs an address in their network',
  'reached-by-fewer': 'fewer of its neighbours reach it than the one that holds it',
};

/** @type {import('./types.d.ts').Screen<{ site: import('./types.d.ts').Site, summary: import('./types.d.ts').SiteSummary, now: number, twins: TwinPage } | null>} */
export const store = {
  // No event tells of backlogs, or that the devices were counted anew.
  every: data => data?.summary.twins === null ? 1_000 : isLive() ? 10_000 : 5_000,
  stream: ({ id, data }) => data && path`/events?site=${id}&reports=false`,
  concerns: ({ kind, deviceId }, data) => kind === 'gateway' || kind === 'created' && !data?.twins.next
    || kind !== 'event' && data?.twins.twins.some(twin => twin.deviceId === deviceId) === true,
  async load({ id, query, data }) {
    const after = query.get('after'), filter = filters.get(query.get('only'));
    try {
      const [site, { at, sites: [summary] }, page] = await Promise.all([
        get(path`/sites/${id}`), get(path`/sites:summary?site=${id}`), filter ? null : twinsOf(id, DEVICES_SHOWN, after),
      ]);
      // The node's clock says what is late, not the browser's.
      const now = Date.parse(at), kept = data?.twins, isFresh = kept?.readAt && Date.now() - kept.readAt < (kept.requests ?? 0) * KEPT_MS;
      return { site, summary, now, twins: page ?? (isFresh ? kept : await sift(id, after, twin => convergence(twin).some(one => filter?.fits(one, twin, now)))) };
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 404) return null;
      throw refusal;
    }
  },
  draw({ id, query, data }) {
    if (!data) {
      return [h('h1', `No store is called ${id}`), notice('What to do', link(to('stores'), 'Look through all stores'),
        may('operate') && ['Or make it: ', h('code', `twinctl site set ${id}`)])];
    }
    const { site, summary, twins } = data, { uplink, place } = site, counts = summary.twins;
    const filter = filters.get(query.get('only'));
    if (filter) {
      return [h('h1', `Devices of ${name(summary)} that ${filter.says}`),
        h('p', { class: 'lead' }, `As of ${when(twins.readAt ?? Date.now())}. `, link(to('store', id), 'Back to the store')),
        section('Devices', devices(id, query, twins, (one, twin) => filter.fits(one, twin, data.now)))];
    }
    // What the node says of the gateways now, and of the devices some seconds ago.
    const found = troubles({ ...summary, gateways: site.gateways.length, connected: site.gateways.filter(gateway => gateway.connected).length });
    return [
      h('h1', name(summary), summary.title && [' ', h('small', id)]),
      found.length ? h('div', found.map(one => h('div', { class: 'reason' }, mark(one.kind), h('div', h('p', h('strong', told(one))),
        h('p', one.todo, one.device && [' ', link(to('device', one.device), `Open ${one.device}`)]), one.kind === 'silent' && away(site)))))
        : h('p', { class: 'lead' }, !site.gateways.length ? 'No gateway yet.'
          : counts ? 'All is well: every gateway is connected, and nothing waits for long.' : 'Every gateway is connected.'),
      site.gateways.length > 0 ? section('What waits where', picture(site, counts))
        : may('operate') && notice('Add a gateway', h('code', `twinctl gateway add --site ${id} --name gw-01 --out gw-01.json`), 'Start it with that file, and it shows up here.'),
      h('div', { class: 'even' },
        section('Devices', !counts ? h('p', { class: 'soft' }, 'They are being counted.') : facts([
          ['In this store', counted(counts.total, asked(`site = '${id}'`))],
          ['Lack something that they should have', counted(counts.unapplied, devicesOf(id, 'unapplied'))],
          ['Of them, for more than 15 minutes', counted(counts.late, devicesOf(id, 'late'))],
          ['Refuse a value', counted(counts.rejected, devicesOf(id, 'rejected'))],
          ['With an alarm in the last 24 hours', leads(counts.alarms, counts.latestAlarm?.deviceId)],
        ])),
        section('Uplink', facts(uplink.mode === 'each' ? [
          ['Held by', 'each gateway for itself'], ['Links', count(uplink.connections)],
        ] : [
          ['Held by', uplink.holder ? `${uplink.holder}${uplink.since ? `, since ${when(uplink.since)}` : ''}` : 'nobody'],
          ['Why', reasons[uplink.why ?? ''] ?? uplink.why ?? 'no gateway asked for it yet'],
          ['Chosen', uplink.proxy ? `${uplink.proxy}${uplink.proxyLacks ? `, but ${lacks[uplink.proxyLacks] ?? uplink.proxyLacks}` : ''}` : 'none: any may hold it'],
          ['Links', count(uplink.connections)],
        ])),
        place && section('Place', facts([
          ['Cell', may('operate') ? link(to('cluster'), place.cell) : place.cell, place.node ? `, led by ${place.node}` : ', which no node leads now'],
          ['Since', place.since ? when(place.since) : 'it was made'],
          ...place.reason ? [['Why', place.reason]] : [],
          ...place.moving ? [['On its way to', place.moving]] : [],
        ]))),
      section('Its devices', devices(id, query, twins, one => one.state !== 'applied')),
    ];
  },
};

/** A page of a store's twins. @param {string} id @param {number} limit @param {string | null} after @returns {Promise<TwinPage>} */
const twinsOf = (id, limit, after) => get(path`/twins?site=${id}&limit=${String(limit)}` + (after ? path`&cursor=${after}` : ''));

/** Reads on in a store's twins until enough of them fit. @param {string} id @param {string | null} next @param {(twin: Twin) => boolean} fits @returns {Promise<TwinPage>} */
async function sift(id, next, fits) {
  const twins = [];
  let requests = 0;
  do {
    const page = await twinsOf(id, SIFTED_TWINS, next);
    twins.push(...page.twins.filter(fits));
    next = page.next;
  } while (++requests < SIFTED_REQUESTS_MAX && next && twins.length < DEVICES_SHOWN);
  return { twins, next, requests, readAt: Date.now() };
}

/** Which gateways are away and where they hang, unless all are. @param {import('./types.d.ts').Site} site */
function away({ gateways }) {
  const names = gateways.filter(gateway => !gateway.connected).map(({ name, title }) => title ? `${name} (${title})` : name);
  return names.length > 0 && names.length < gateways.length && h('p', `Away: ${names.join(', ')}.`);
}

/** A number of devices, with one of them. @param {number} n @param {string | null} [device] */
const leads = (n, device) => device ? [`${count(n)}: `, link(to('device', device), device), n > 1 && ' and others'] : count(n);

/**
 * A page of devices, each with the first of its properties that `isShown`.
 * @param {string} id @param {URLSearchParams} query @param {TwinPage} page @param {(property: ReturnType<typeof convergence>[0], twin: Twin) => boolean} isShown
 */
function devices(id, query, { twins, next, requests }, isShown) {
  const first = `${to('store', id)}?${requests ? `only=${query.get('only')}&` : ''}`;
  return [
    twins.length ? table('Devices', [['Device'], ['Wanted and not there'], ['Connected', 'wide'], ['Last heard', 'n wide']], twins.map(twin => {
      const open = convergence(twin).filter(one => isShown(one, twin));
      return [link(to('device', twin.deviceId), twin.deviceId),
        open.length ? state(open[0].state, ` ${open[0].pointer}`, open[0].reason && `: ${open[0].reason}`, open.length > 1 && ` and ${open.length - 1} more`) : h('span', { class: 'soft' }, 'nothing'),
        twin.connectionState === 'Connected' ? 'yes' : 'no', twin.lastActivityTime ? when(twin.lastActivityTime) : 'never'];
    })) : h('p', { class: 'soft' }, next ? 'None among the devices that were read so far.' : query.has('after') ? 'No more.' : requests ? 'None at the moment.'
      : 'None yet. A device gets its twin when its gateway serves it, or by twinctl.'),
    h('p', query.has('after') && [link(first.slice(0, -1), 'From the beginning'), ' '],
      next && link(`${first}after=${encodeURIComponent(next)}`, requests ? 'Look further' : `The next ${DEVICES_SHOWN}`)),
  ];
}
