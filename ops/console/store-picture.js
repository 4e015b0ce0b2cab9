// A store as a picture: from its cell over who holds the uplink to the gateways and their devices, with what waits in each.
import { isLimited } from './node.js';
import { asked, counted, h, link, many, s, when } from './parts.js';
import { devicesOf } from './trouble.js';

/** A report that is younger is on its way, and does not wait. */
const UNDER_WAY_MS = 5_000;

/** @param {string} title @param {...import('./types.d.ts').Child} lines */
const box = (title, ...lines) => h('div', { class: 'box' }, h('strong', title), lines.map(line => line && h('p', line)));
/** @param {boolean} isCut @param {string} text */
const way = (isCut, text) => h('div', { class: isCut ? 'way broken' : 'way' }, isCut ? 'disconnected' : text);

/** @param {import('./types.d.ts').Site} site @param {import('./types.d.ts').TwinCounts | null} counts */
export function picture({ id, uplink, gateways, place }, counts) {
  const one = uplink.mode === 'one' && (uplink.connections ?? 0) <= 1, holder = gateways.find(gateway => gateway.name === uplink.holder);
  const isCut = one ? !holder?.connected : !gateways.some(gateway => gateway.connected), trip = holder?.status?.roundTripMs;
  const cell = isLimited() ? undefined : place;
  const most = Math.max(1, ...gateways.map(gateway => gateway.status?.devices ?? 0));
  return h('div', { class: 'picture' },
    box(cell ? `Cell ${cell.cell}` : 'Cluster', cell?.node && `leader: ${cell.node}`,
      counts && (counts.unapplied ? ['values pending for ', link(devicesOf(id, 'unapplied'), many(counts.unapplied, 'device'))] : 'no pending values')),
    way(isCut, !one && uplink.connections ? many(uplink.connections, 'connection') : trip == null ? '' : `${Math.round(trip)} ms`),
    one && [box(holder ? `Proxy ${holder.name}` : 'No gateway', 'connects the store', holder?.title), way(false, '')],
    h('ul', { 'aria-label': 'Gateways and their queues' }, gateways.map(gateway => row(id, gateway, most, counts))));
}

/** @param {string} site @param {import('./types.d.ts').Gateway} gateway @param {number} most Devices of the gateway that has the most.
 * @param {import('./types.d.ts').TwinCounts | null} counts */
function row(site, { name, title, status, connected, lastSeen }, most, counts) {
  const waits = status && (status.oldestMessageMs ?? 0) > UNDER_WAY_MS && `, ${many(status.backlogMessages, 'report')} queued`;
  const devices = name === 'mqtt' && counts?.mqtt ? `${counts.mqttConnected} of ${many(counts.mqtt, 'device')} online` : status && counted(status.devices, asked(`site = '${site}' AND gateway = '${name}'`), many(status.devices, 'device'));
  return h('li', { class: connected ? null : 'broken' },
    h('div', name, title && h('small', title)),
    s('svg', { class: 'wide', viewBox: '0 0 100 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' },
      s('rect', { class: connected && !waits ? 'quiet' : 'yellow', height: 10, width: 100 * (status?.devices ?? 0) / most })),
    h('div', connected ? devices ?? 'online' : [h('strong', lastSeen ? `offline since ${when(lastSeen)}` : 'offline'), devices && [', ', devices]], waits));
}
