// A store as a picture: from its cell over who holds the uplink to the gateways and their devices, with what waits in each.
import { asked, counted, h, link, many, s, when } from './parts.js';
import { devicesOf } from './trouble.js';

/** A report that is younger is on its way, and does not wait. */
const UNDER_WAY_MS = 5_000;

/** @param {string} title @param {...import('./types.d.ts').Child} lines */
const box = (title, ...lines) => h('div', { class: 'box' }, h('strong', title), lines.map(line => line && h('p', line)));
/** @param {boolean} isCut @param {string} text */
const way = (isCut, text) => h('div', { class: isCut ? 'way broken' : 'way' }, isCut ? 'no way' : text);

/** @param {import('./types.d.ts').Site} site @param {import('./types.d.ts').TwinCounts | null} counts */
export function picture({ id, uplink, gateways, place }, counts) {
  const one = uplink.mode === 'one', holder = gateways.find(gateway => gateway.name === uplink.holder);
  const isCut = one ? !holder?.connected : !gateways.some(gateway => gateway.connected), trip = holder?.status?.roundTripMs;
  const most = Math.max(1, ...gateways.map(gateway => gateway.status?.devices ?? 0));
  return h('div', { class: 'picture' },
    box(place ? `Cell ${place.cell}` : 'Cluster', place?.node && `led by ${place.node}`,
      counts && (counts.unapplied ? ['values wait for ', link(devicesOf(id, 'unapplied'), many(counts.unapplied, 'device'))] : 'nothing waits here')),
    way(isCut, !one ? many(uplink.connections, 'link') : trip == null ? '' : `${Math.round(trip)} ms`),
    one && [box(holder ? `Proxy ${holder.name}` : 'Nobody', 'holds the uplink', holder?.title), way(false, '')],
    h('ul', { 'aria-label': 'Gateways, and what waits in each' }, gateways.map(gateway => row(id, gateway, most))));
}

/** @param {string} site @param {import('./types.d.ts').Gateway} gateway @param {number} most Devices of the gateway that has the most. */
function row(site, { name, title, status, connected, lastSeen }, most) {
  const waits = status && (status.oldestMessageMs ?? 0) > UNDER_WAY_MS && `, ${many(status.backlogMessages, 'report waits', 'reports wait')}`;
  const devices = status && counted(status.devices, asked(`site = '${site}' AND gateway = '${name}'`), many(status.devices, 'device'));
  return h('li', { class: connected ? null : 'broken' },
    h('div', name, title && h('small', title)),
    s('svg', { class: 'wide', viewBox: '0 0 100 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      s('rect', { class: connected && !waits ? 'quiet' : 'yellow', height: 10, width: 100 * (status?.devices ?? 0) / most })),
    h('div', connected ? devices ?? 'connected' : [h('strong', lastSeen ? `away since ${when(lastSeen)}` : 'away'), devices && [', ', devices]], waits));
}
