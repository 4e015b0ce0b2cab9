// The ways between nodes on the Cluster screen: how long a message takes there and back.
import { Refusal, get } from './node.js';
import { count, h, scrolling, section, table } from './parts.js';

/** @typedef {import('./types.d.ts').RoundTrip} RoundTrip */

/** Asks for the round trips. Null where the active node is of a release that does not tell them. @returns {Promise<RoundTrip[] | null>} */
export async function loadRoundTrips() {
  try {
    return (await get('/nodes:roundTrips')).roundTrips;
  } catch (refusal) {
    if (refusal instanceof Refusal && refusal.status === 404) return null;
    throw refusal;
  }
}

/** @param {import('./types.d.ts').ClusterNode[]} nodes @param {RoundTrip[]} trips */
export function waysSection(nodes, trips) {
  const names = nodes.map(node => node.name);
  const way = (/** @type {string} */ from, /** @type {string} */ to) => {
    const ms = trips.find(trip => trip.from === from && trip.to === to)?.ms;
    if (ms === undefined) return h('span', { class: 'soft' }, from === to ? '–' : 'unknown');
    return `${ms < 10 ? ms.toFixed(1) : count(Math.round(ms))} ms`;
  };
  return section('Ways between nodes, there and back',
    scrolling(table('Round trips between nodes', [['From'], ...names.map(name => /** @type {[string, string]} */ ([`to ${name}`, 'n']))], names.map(from => [from, ...names.map(to => way(from, to))]))),
    h('p', { class: 'soft' }, 'Each write waits for one of them: from the leader of its cell to the nearest other voter.'));
}
