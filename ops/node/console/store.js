// A store: its gateways, who holds the uplink and why, what waits where, and its devices.
import { Refusal, get, may, path } from './node.js';
import { count, facts, h, link, many, mark, notice, s, section, state, table, to, when } from './parts.js';
import { name, trouble } from './trouble.js';
import { convergence } from './progress.js';

const DEVICES_SHOWN = 25;
const ROW_PX = 30;
const UNDER_WAY_MS = 5_000;
/** Below this width names and numbers stand under each other. */
const NARROW_PX = 700;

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
  every: () => 5_000,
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
      return [h('h1', { class: 'id' }, `No store is called ${id}`), notice('What to do', link(to('stores'), 'Look through all stores'),
        may('operate') && ['Or make it: ', h('code', `twinctl site set ${id}`)])];
    }
    const { site, summary, twins } = data, { uplink } = site, counts = summary.twins;
    // What the node says of the gateways now, and of the devices some seconds ago.
    const { kind, says, todo, device } = trouble({ ...summary, gateways: site.gateways.length, connected: site.gateways.filter(gateway => gateway.connected).length });
    return [
      h('h1', { class: 'id' }, name(summary), summary.title && [' ', h('small', id)]),
      kind ? h('div', { class: 'reason' }, mark(kind), h('div', h('p', h('strong', says)), h('p', todo), device && h('p', link(to('device', device), `Open ${device}`))))
        : h('p', { class: 'lead' }, site.gateways.length ? 'All is well: every gateway is connected, and nothing waits for long.' : 'No gateway yet.'),
      site.gateways.length > 0 ? section('What waits where', picture(site))
        : may('operate') && notice('Add a gateway', h('code', `twinctl gateway add --site ${id} --name gw-01 --out gw-01.json`), 'Start it with that file, and it shows up here.'),
      h('div', { class: 'even' },
        section('Devices', facts([
          ['In this store', counts ? count(counts.total) : 'being counted'],
          ['Lack something that they should have', count(counts?.unapplied ?? 0)],
          ['Of them, for more than 15 minutes', leads(counts?.late, counts?.lateDeviceId)],
          ['Refuse a value', leads(counts?.rejected, counts?.rejectedDeviceId)],
          ['With an alarm in the last 24 hours', leads(counts?.alarms, counts?.latestAlarm?.deviceId)],
        ])),
        section('Uplink', facts(uplink.mode === 'each' ? [
          ['Held by', 'each gateway for itself'], ['Links', count(uplink.connections)],
        ] : [
          ['Held by', uplink.holder ? `${uplink.holder}${uplink.since ? `, since ${when(uplink.since)}` : ''}` : 'nobody'],
          ['Why', reasons[uplink.why ?? ''] ?? uplink.why ?? 'no gateway asked for it yet'],
          ['Chosen', uplink.proxy ? `${uplink.proxy}${uplink.proxyLacks ? `, but ${lacks[uplink.proxyLacks] ?? uplink.proxyLacks}` : ''}` : 'none: any may hold it'],
          ['Links', count(uplink.connections)],
        ]))),
      section('Its devices', ...devices(id, query, twins)),
    ];
  },
};

/** A number of devices, with one of them. @param {number} [n] @param {string | null} [device] */
const leads = (n = 0, device) => device ? [`${count(n)}: `, link(to('device', device), device), n > 1 && ' and others'] : count(n);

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

/** @param {number} x @param {number} y @param {string} look @param {...string} content */
const text = (x, y, look, ...content) => s('text', { x, y, class: look }, ...content);

/** From the node over who holds the uplink to the gateways, with what waits in each. @param {import('./types.d.ts').Site} site */
function picture({ uplink, gateways }) {
  const width = /** @type {HTMLElement} */ (document.getElementById('page')).clientWidth - 32;
  const narrow = width < NARROW_PX, one = uplink.mode === 'one', height = gateways.length * ROW_PX + 8;
  const holder = gateways.find(gateway => gateway.name === uplink.holder), cut = one ? !holder?.connected : !gateways.some(gateway => gateway.connected);
  const middle = Math.max(40, height / 2), trip = holder?.status?.roundTripMs;
  const boxed = (/** @type {number} */ x, /** @type {string} */ title, /** @type {string} */ under) => s('g', s('rect', { x: x + .5, y: middle - 25.5, width: 170, height: 50, class: 'box' }), text(x + 12, middle - 5, 'strong', title), text(x + 12, middle + 13, 'soft', under));
  const trunk = narrow ? 6 : one ? 480 : 230, names = trunk + 26;
  return s('svg', { class: 'picture', width, height: Math.max(height, 84), role: 'group', 'aria-label': 'Gateways, and what waits in each' },
    !narrow && [boxed(0, 'Cluster', `${many(uplink.connections, 'link')} from here`),
      one && [s('path', { class: cut ? 'way broken' : 'way', d: `M170 ${middle}H280` }),
        text(190, middle - 9, cut ? 'strong' : 'soft', cut ? 'no way' : trip == null ? '' : `${Math.round(trip)} ms`),
        boxed(280, uplink.holder ?? 'Nobody', 'holds the uplink'), s('path', { class: 'way', d: `M450 ${middle}H${trunk}` })],
      !one && s('path', { class: cut ? 'way broken' : 'way', d: `M170 ${middle}H${trunk}` })],
    s('path', { class: 'way', d: `M${trunk} ${ROW_PX / 2}V${(gateways.length - .5) * ROW_PX}` }),
    gateways.map((gateway, at) => {
      const y = (at + .5) * ROW_PX, { status, connected } = gateway;
      // What is on its way does not wait.
      const waits = status && (status.oldestMessageMs ?? 0) > UNDER_WAY_MS ? `, ${many(status.backlogMessages, 'report')} ${status.backlogMessages === 1 ? 'waits' : 'wait'}` : '';
      const note = !connected ? `away${gateway.lastSeen ? ` since ${when(gateway.lastSeen)}` : ''}${waits}` : `${status ? many(status.devices, 'device') : 'connected'}${waits}`;
      return s('g', s('path', { class: connected ? 'way' : 'way broken', d: `M${trunk} ${y}H${names - 6}` }),
        text(names, y + 4, one && gateway.name === uplink.holder ? 'strong' : '', gateway.name), text(names + (narrow ? 100 : 170), y + 4, connected && !waits ? 'soft' : '', gateway.title ? `${gateway.title}: ${note}` : note));
    }));
}
