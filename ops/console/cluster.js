// Cluster: the nodes and cells, which node leads, what a restart would break, round-trip times and the latest backup.
import { Refusal, ask, get, path } from './node.js';
import { asked, count, counted, h, many, mark, notice, say, scrolling, section, table, when } from './parts.js';

/** What is wrong with a node's disk, and what to do. */
const disks = {
  full: 'is full, so the node refuses writes. Free up space, and the node recovers automatically.',
  hangs: 'is not completing writes. Check the disk and the kernel log.',
};

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Nodes & { cells: import('./types.d.ts').Cell[], trips: import('./types.d.ts').RoundTrip[] | null, balance: import('./types.d.ts').Balance | null, backup: Awaited<ReturnType<typeof latestBackup>> }>} */
export const cluster = {
  every: () => 3_000,
  async load() {
    const [nodes, { cells }, trips, balance, backup] = await Promise.all([get('/nodes'), get('/cells'), loadRoundTrips(), loadBalance(), latestBackup()]);
    return { ...nodes, cells, trips, balance, backup };
  },
  draw({ data: { nodes, active, lossesSurvived, cells, trips, balance, backup }, again }) {
    const away = nodes.filter(node => node.state === 'away').map(node => node.name), unsafe = nodes.filter(node => verdict(node, nodes, cells)[0] === 'cut').map(node => node.name);
    const heading = nodes.length === 1 ? 'Single node. The service is unavailable during a restart.'
      : away.length ? `${listed(away)} ${away.length === 1 ? 'is' : 'are'} offline. ${unsafe.length ? `Do not restart ${listed(unsafe, 'or')} now.` : 'Writes continue.'}`
        : unsafe.length ? `All nodes are online. Do not restart ${listed(unsafe, 'or')} now.` : 'All nodes are online. Any one node can be restarted safely.';
    return [
      h('h1', heading),
      h('p', { class: 'lead' }, cells.length > 1 ? `${active} leads the first of ${cells.length} cells. That cell ` : `${active} is the leader. The cluster `, lossesSurvived === 0 ? 'cannot tolerate the failure of a voting node.' : `tolerates the failure of ${many(lossesSurvived ?? 0, 'node')}.`),
      nodes.map(({ name, disk }) => disk && disk !== 'ok' && h('div', { class: 'reason' }, mark('alarm'), h('p', `The disk of ${name} ${disks[disk]}`))),
      section('Nodes', table('Nodes', [['Node'], ['Restart impact'], ['State', 'wide'], ['Disk', 'wide'], ['Replication lag', 'n wide'], ['Gateways', 'n wide']], nodes.map(node => {
        const [kind, says] = verdict(node, nodes, cells);
        return [[node.name, h('small', node.startedAt ? `started ${when(node.startedAt)}` : '')],
          h('div', { class: 'verdict' }, mark(kind), h('span', says), action(node, nodes, again)),
          h('span', { class: 'state' }, mark(node.state === 'active' ? 'active' : node.state === 'away' ? 'away' : 'standby'), node.state === 'away' ? 'offline' : node.state), node.disk ?? '–',
          node.lagEntries == null ? '–' : many(node.lagEntries, 'entry', 'entries'), node.gateways ? count(node.gateways.connected) : '–'];
      }))),
      balance && (cells.length > 1 || balance.enabled) && balanceSection(balance),
      h('div', { class: 'even' }, cells.length > 1 && cellsSection(cells, nodes), nodes.length > 1 && trips && waysSection(nodes, trips), backupSection(backup)),
      nodes.length === 1 && notice('Add nodes for high availability', 'A cluster of three nodes stays available while one restarts. Invite two more:', h('code', 'twinctl node invite --out n2.token')),
    ];
  },
};

/** @param {string[]} names @param {string} [word] */
const listed = (names, word = 'and') => names.join(', ').replace(/, (?=[^,]*$)/, ` ${word} `);

/**
 * What happens when this node restarts now: a mark, and words.
 * @param {import('./types.d.ts').ClusterNode} node @param {import('./types.d.ts').ClusterNode[]} nodes @param {import('./types.d.ts').Cell[]} cells
 */
function verdict(node, nodes, cells) {
  if (node.state === 'away' && node.needed) return ['away', 'Offline, and the cluster may need this node for a quorum. Start it if it is down; do not stop it if it is running.'];
  if (node.state === 'away') return ['away', 'Offline. Start this node, or replace or delete it if it will not return.'];
  if (nodes.length === 1) return ['cut', 'The service is unavailable until the node is back. No data is lost.'];
  if (node.needed) return ['cut', 'Writes stop until the node is back, because the other voters have no quorum.'];
  const stores = (/** @type {import('./types.d.ts').Cell[]} */ some) => listed(some.map(cell => `cell ${cell.name} (${many(cell.sites, 'store')})`));
  const stopped = cellsStopped(node, nodes, cells), led = cells.filter(cell => cell.leader === node.name);
  if (stopped.length) return ['cut', `Writes stop in ${stores(stopped)} until the node is back, because the other voters have no quorum.`];
  if (cells.length > 1 && led.length) return ['safe', `Writes pause for about two seconds in ${stores(led)}. Drain the node first to avoid this.`];
  if (node.state === 'active') return ['safe', 'Requests pause for about two seconds during failover. Drain the node first to avoid this.'];
  if (node.draining) return ['safe', 'None. The node is drained.'];
  return ['safe', 'None.'];
}

/** What can be done about it. @param {import('./types.d.ts').ClusterNode} node @param {import('./types.d.ts').ClusterNode[]} nodes @param {() => void} again */
function action(node, nodes, again) {
  if (nodes.length === 1 || node.state === 'away') return null;
  const act = async (/** @type {string} */ verb, /** @type {string} */ done) => {
    say(`${node.name}: working…`);
    try {
      await ask('POST', path`/nodes/${node.name}/` + verb);
      say(done);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.message);
    }
    again();
  };
  return node.draining ? h('button', { 'aria-label': `Resume ${node.name}`, onclick: () => act('resume', `${node.name} can become the leader again.`) }, 'Resume')
    : h('button', { 'aria-label': `Drain ${node.name}`, onclick: () => act('drain', `${node.name} is drained. Restart it within an hour.`) }, 'Drain');
}

/** @typedef {import('./types.d.ts').Cell} Cell @typedef {import('./types.d.ts').ClusterNode} ClusterNode */

/** Further cells that have no majority without this node. Of the first one the node itself says so. @param {ClusterNode} node @param {ClusterNode[]} nodes @param {Cell[]} cells */
function cellsStopped(node, nodes, cells) {
  const others = nodes.filter(other => other !== node && other.state !== 'away').map(other => other.name);
  return cells.filter(cell => cell.name !== 'first' && cell.nodes.includes(node.name) && 2 * cell.nodes.filter(name => others.includes(name)).length <= cell.nodes.length);
}

/** @param {Cell[]} cells @param {ClusterNode[]} nodes */
function cellsSection(cells, nodes) {
  const member = (/** @type {Cell} */ cell, /** @type {string} */ name) => {
    const [kind, says] = nodes.find(node => node.name === name)?.state === 'away' ? ['away', ' (offline)'] : cell.replicas?.[name] === 'no-copy' ? ['away', ' (no replica)'] : name === cell.leader ? ['active', ' (leader)'] : ['standby', ''];
    return h('li', mark(kind), name + says);
  };
  return section('Cells', table('Cells', [['Cell'], ['Nodes'], ['Stores', 'n']], cells.map(cell =>
    [[cell.name, !cell.leader && h('small', 'no leader')], h('ul', { class: 'legend' }, cell.nodes.map(name => member(cell, name))), counted(cell.sites, asked(`cell = '${cell.name}'`))])));
}

/** A node of an earlier release has no controller. */
const loadBalance = () => get('/cells:balance').catch(refusal => refusal.status === 404 ? null : Promise.reject(refusal));

/** @param {import('./types.d.ts').Balance} balance */
function balanceSection({ enabled, movesReplicas, activity }) {
  return section('Balancing', h('p', activity ? `${activity[0].toUpperCase()}${activity.slice(1)}.` : 'Nothing to do.'),
    h('p', { class: 'soft' }, enabled ? 'Leaders, replicas, cells and stores are placed automatically.'
      : [`Only leaders${movesReplicas ? ' and replicas' : ''} are placed automatically. For the rest, run `, h('code', 'twinctl cluster balance on')]));
}

/** @typedef {import('./types.d.ts').RoundTrip} RoundTrip */

/** Asks for the round trips. Null where the active node is of a release that does not tell them. @returns {Promise<RoundTrip[] | null>} */
async function loadRoundTrips() {
  try {
    return (await get('/nodes:roundTrips')).roundTrips;
  } catch (refusal) {
    if (refusal instanceof Refusal && refusal.status === 404) return null;
    throw refusal;
  }
}

/** @param {import('./types.d.ts').ClusterNode[]} nodes @param {RoundTrip[]} trips */
function waysSection(nodes, trips) {
  const names = nodes.map(node => node.name);
  const way = (/** @type {string} */ from, /** @type {string} */ to) => {
    const ms = trips.find(trip => trip.from === from && trip.to === to)?.ms;
    if (ms === undefined) return h('span', { class: 'soft' }, from === to ? '–' : 'unknown');
    return `${ms < 10 ? ms.toFixed(1) : count(Math.round(ms))} ms`;
  };
  return section('Round-trip times',
    scrolling(table('Round-trip times between nodes', [['From'], ...names.map(name => /** @type {[string, string]} */ ([`to ${name}`, 'n']))], names.map(from => [from, ...names.map(to => way(from, to))]))),
    h('p', { class: 'soft' }, 'Each write takes one round trip, from the cell’s leader to the nearest other voter.'));
}

/** A day, and time for the next backup to finish. */
const BACKUP_AGE_MS_MAX = 26 * 3_600_000;

/** A node of an earlier release does not tell. @returns {Promise<string | null>} */
const latestBackup = () => get('/backup').then(body => body.lastBackupAt, refusal => refusal.status === 405 ? null : Promise.reject(refusal));

/** @param {string | null} at */
function backupSection(at) {
  const age = at ? Date.now() - Date.parse(at) : Infinity;
  const text = at ? `Latest backup: ${when(at)}, ${many(Math.max(0, Math.floor(age / 3_600_000)), 'hour')} old.` : 'No backup is known.';
  return section('Backup', age > BACKUP_AGE_MS_MAX ? h('p', h('mark', text), ' Back up daily with ', h('code', 'twinctl backup DIR --keep 14')) : h('p', text));
}
