// A store: its gateways, who holds the uplink and why, what waits where, and its devices.
import { isLive } from './live.js';
import { Refusal, get, may, path } from './node.js';
import { picture } from './store-picture.js';
import { asked, count, facts, h, link, mark, notice, section, state, table, to, when } from './parts.js';
import { name, trouble } from './trouble.js';
import { convergence } from './progress.js';

const DEVICES_SHOWN = 25;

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

/** @type {import('./types.d.ts').Screen<{ site: import('./types.d.ts').Site, summary: import('./types.d.ts').SiteSummary, twins: { twins: import('./types.d.ts').Twin[], next: string | null } } | null>} */
export const store = {
  // No event tells of backlogs, or that the devices were counted anew.
  every: data => data?.summary.twins === null ? 1_000 : isLive() ? 10_000 : 5_000,
  stream: ({ id, data }) => data && path`/events?site=${id}&reports=false`,
  concerns: ({ kind, deviceId }, data) => kind === 'gateway' || kind === 'created' && !data?.twins.next
    || kind !== 'event' && data?.twins.twins.some(twin => twin.deviceId === deviceId) === true,
  async load({ id, query }) {
    const after = query.get('after');
    try {
      const [site, { sites: [summary] }, twins] = await Promise.all([
        get(path`/sites/${id}`), get(path`/sites:summary?site=${id}`),
        get(path`/twins?site=${id}&limit=${String(DEVICES_SHOWN)}` + (after ? path`&cursor=${after}` : '')),
      ]);
      return { site, summary, twins };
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
    // What the node says of the gateways now, and of the devices some seconds ago.
    const { kind, says, todo, device } = trouble({ ...summary, gateways: site.gateways.length, connected: site.gateways.filter(gateway => gateway.connected).length });
    return [
      h('h1', name(summary), summary.title && [' ', h('small', id)]),
      kind ? h('div', { class: 'reason' }, mark(kind), h('div', h('p', h('strong', says)), h('p', todo), away(site), device && h('p', link(to('device', device), `Open ${device}`))))
        : h('p', { class: 'lead' }, !site.gateways.length ? 'No gateway yet.'
          : counts ? 'All is well: every gateway is connected, and nothing waits for long.' : 'Every gateway is connected.'),
      site.gateways.length > 0 ? section('What waits where', picture(site, counts))
        : may('operate') && notice('Add a gateway', h('code', `twinctl gateway add --site ${id} --name gw-01 --out gw-01.json`), 'Start it with that file, and it shows up here.'),
      h('div', { class: 'even' },
        section('Devices', !counts ? h('p', { class: 'soft' }, 'They are being counted.') : facts([
          ['In this store', link(asked(`site = '${id}'`), count(counts.total))],
          ['Lack something that they should have', count(counts.unapplied)],
          ['Of them, for more than 15 minutes', leads(counts.late, counts.lateDeviceId)],
          ['Refuse a value', leads(counts.rejected, counts.rejectedDeviceId)],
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
      section('Its devices', ...devices(id, query, twins)),
    ];
  },
};

/** Which gateways are away and where they hang, unless all are. @param {import('./types.d.ts').Site} site */
function away({ gateways }) {
  const names = gateways.filter(gateway => !gateway.connected).map(({ name, title }) => title ? `${name} (${title})` : name);
  return names.length > 0 && names.length < gateways.length && h('p', `Away: ${names.join(', ')}.`);
}

/** A number of devices, with one of them. @param {number} n @param {string | null} [device] */
const leads = (n, device) => device ? [`${count(n)}: `, link(to('device', device), device), n > 1 && ' and others'] : count(n);

/** @param {string} id @param {URLSearchParams} query @param {{ twins: import('./types.d.ts').Twin[], next: string | null }} page */
function devices(id, query, { twins, next }) {
  if (!twins.length) return [h('p', { class: 'soft' }, query.has('after') ? 'No more.' : 'None yet. A device gets its twin when its gateway serves it, or by twinctl.')];
  return [
    table('Devices', [['Device'], ['Wanted and not there'], ['Connected', 'wide'], ['Last heard', 'n wide']], twins.map(twin => {
      const open = convergence(twin).filter(one => one.state !== 'applied');
      return [link(to('device', twin.deviceId), twin.deviceId),
        open.length ? state(open[0].state, ` ${open[0].pointer}`, open.length > 1 && ` and ${open.length - 1} more`) : h('span', { class: 'soft' }, 'nothing'),
        twin.connectionState === 'Connected' ? 'yes' : 'no', twin.lastActivityTime ? when(twin.lastActivityTime) : 'never'];
    })),
    h('p', query.has('after') && [link(to('store', id), 'From the beginning'), ' '], next && link(`${to('store', id)}?after=${encodeURIComponent(next)}`, `The next ${DEVICES_SHOWN}`)),
  ];
}
