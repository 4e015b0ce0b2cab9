// Cluster: the cells on their nodes, what a restart would break, and the latest moves of stores.
import { clusterMap } from './cluster-map.js';
import { replicaFault } from './connection.js';
import { card, figures, head } from './layout.js';
import { Refusal, ask, get, path } from './node.js';
import { badge, count, h, link, many, notice, say, table, to, when } from './parts.js';
import { placementsOf } from './placements.js';
import { slowPart } from './slow-part.js';
import { isUsed, loadSummary } from './trouble.js';

/** @typedef {import('./types.d.ts').Cell} Cell @typedef {import('./types.d.ts').ClusterNode} ClusterNode @typedef {import('./types.d.ts').Cluster} Cluster */

const STORES_DRAWN_MAX = 1_000, MOVES_SHOWN = 5;
/** A day, and time for the next backup to finish. */
const BACKUP_AGE_MS_MAX = 26 * 3_600_000;
/** As for `doctor`. An election takes less. */
const LEADERLESS_SECONDS_MAX = 30;

/** What is wrong with a node's disk, and what to do. */
const disks = {
  full: 'is full, so the node refuses writes. Free up space, and the node recovers automatically.',
  hangs: 'is not completing writes. Check the disk and the kernel log.',
};

const loadPlacements = placementsOf(STORES_DRAWN_MAX), loadTotals = slowPart(() => 10_000, loadSummary);

/** Reads a route that may be unavailable, and without which the page is still useful. @param {string} address */
const optional = address => get(address).catch(refusal => refusal.status === 503 ? null : Promise.reject(refusal));

/** What the active node knows; without one, what this node does. */
async function loadNodes() {
  try {
    const [nodes, { cells }, trips, balance, backup] = await Promise.all([get('/nodes'), get('/cells'), optional('/nodes:roundTrips'), optional('/cells:balance'), optional('/backup')]);
    return { ...nodes, cells, trips: trips?.roundTrips ?? [], balance, backup: backup?.lastBackupAt };
  } catch (refusal) {
    if (!(refusal instanceof Refusal) || refusal.status !== 503) throw refusal;
    /** @type {{ nodes: ClusterNode[] }} */
    const { nodes } = await get('/nodes?consistency=stale'), names = nodes.map(node => node.name);
    const away = nodes.filter(node => node.state === 'away').map(node => node.name);
    return { nodes, error: refusal.message, cells: [{ name: 'first', leader: null, nodes: names, away }], trips: [] };
  }
}

/** @type {import('./types.d.ts').Screen<Cluster>} */
export const cluster = {
  every: () => 3_000,
  async load(visit) {
    const [known, placements, summary] = await Promise.all([loadNodes(), loadPlacements(visit), loadTotals(visit)]);
    const hidden = summary.value?.sites.some(site => !isUsed(site)) && placements.value?.get('default')?.cell;
    for (const cell of known.cells) if (cell.name === hidden && cell.sites) cell.sites--;
    return { ...known, placements, summary };
  },
  draw({ data, again }) {
    const { nodes, cells, error, summary: { value: summary } } = data, stores = cells.reduce((sum, cell) => sum + (cell.sites ?? 0), 0);
    const zones = new Set(nodes.flatMap(node => node.zone || [])).size, twins = summary?.sites.reduce((sum, site) => sum + (site.twins?.total ?? 0), 0);
    const totals = figures([zones > 1 && ['zones', count(zones)], [cells.length === 1 ? 'cell' : 'cells', count(cells.length)], [stores === 1 ? 'store' : 'stores', count(stores)], !!twins && !summary?.missingCells?.length && ['twins', count(twins)]]);
    const keys = h('ul', { class: 'keys' }, h('li', h('i', { class: 'replica leader' }), 'Leader'), h('li', h('i', { class: 'replica' }), 'Follower and its round trip'), h('li', h('i', { class: 'square' }), 'Store'));

    return [
      error ? head('The cluster has no active node', [error, ' Run ', h('code', 'twinctl doctor'), '.']) : head(heading(data), [restartAdvice(data), ' ', backupLine(data.backup)], totals),
      h('div', warnings(data)),
      h('section', h('div', { class: 'title' }, h('div', h('h2', 'Cells'), h('p', 'Each device’s twin is a virtual actor. It lives in the cell, a Raft group, that is nearest to its store.',
        stores > STORES_DRAWN_MAX && ` Only ${count(STORES_DRAWN_MAX)} of the stores are drawn.`)), keys), h('div', { class: 'flush' }, clusterMap(data))),
      !error && h('div', { class: 'split' }, nodesCard(data, again), (cells.length > 1 || data.balance?.enabled) && movesCard(data)),
      nodes.length === 1 && notice('Add nodes for high availability', 'A cluster of three nodes stays available while one restarts. Invite two more:', h('code', 'twinctl node invite --out n2.token')),
    ];
  },
};

/** @param {Cluster} data */
function heading({ nodes, cells }) {
  const away = nodes.filter(node => node.state === 'away').map(node => node.name), leaderless = cells.filter(cell => !cell.leader).map(cell => cell.name);
  if (leaderless.length) return `${leaderless.length === 1 ? 'Cell' : 'Cells'} ${listed(leaderless)} ${leaderless.length === 1 ? 'has' : 'have'} no leader`;
  if (away.length) return `${listed(away)} ${away.length === 1 ? 'is' : 'are'} offline`;
  return nodes.length === 1 ? 'The only node is online' : `All ${nodes.length} nodes are online`;
}

/** @param {Cluster} data */
function restartAdvice({ nodes, cells }) {
  const unsafe = nodes.filter(node => node.state !== 'away' && impact(node, nodes, cells).stops).map(node => node.name);
  if (nodes.length === 1) return 'The service is unavailable during a restart.';
  return unsafe.length ? h('strong', `Do not restart ${listed(unsafe, 'or')} now.`) : cells.every(cell => cell.leader) && 'Any one node can be restarted safely.';
}

/** @param {string | null | undefined} at */
function backupLine(at) {
  const text = at ? `The latest backup is from ${when(at)}.` : 'No backup is known.';
  return at && Date.now() - Date.parse(at) < BACKUP_AGE_MS_MAX ? text : [h('mark', text), ' Back up daily with ', h('code', 'twinctl backup DIR --keep 14')];
}

/** @param {Cluster} data */
const warnings = ({ nodes, cells, balance }) => [
  cells.map(({ name, leaderlessSeconds = 0, sites }) => leaderlessSeconds >= LEADERLESS_SECONDS_MAX
    && notice(`Cell ${name} is down`, [`It does not serve its ${many(sites, 'store')}. `, h('code', 'twinctl doctor'), ' names the remedy.'])),
  nodes.map(({ name, disk }) => disk && disk !== 'ok' && notice(`The disk of ${name} has failed`, `It ${disks[disk]}`)),
  Object.entries(balance?.lacking ?? {}).map(([name, flags]) => notice(`${name} lacks flags that other nodes have`, h('code', flags.join(' ')))),
];

/** @param {Cluster} data @param {() => void} again */
function nodesCard({ nodes, cells }, again) {
  const critical = [...new Set(cells.flatMap(cell => cell.criticalZone ?? []))].map(zone => `Losing zone ${zone} would stop ${cellNames(cells.filter(cell => cell.criticalZone === zone))}. `);
  const rows = nodes.map(node => {
    const { says, stops } = impact(node, nodes, cells), state = node.leaving ? 'leaving' : ['learner', 'joining'].includes(node.state) && node.state;
    return [[node.name, state && h('small', state)], node.zone || '–', node.gateways ? count(node.gateways.connected) : '–', node.lagEntries == null ? '–' : count(node.lagEntries),
      h('span', { class: stops ? 'outside' : says.startsWith('None') && 'soft' }, says), action(node, nodes, again)];
  });

  return card('Nodes', nodes.length > 1 && 'Drain a node first to avoid the pause', critical.length > 0 && h('p', { class: 'note' }, critical), h('div', { class: 'flush' },
    table('Nodes', [['Node'], ['Zone', 'wide soft'], ['Gateways', 'n wide'], ['Lag', 'n wide'], ['Restart impact'], [h('span', { class: 'hear' }, 'Action'), 'n']], rows)));
}

/** @param {Cluster} data */
function movesCard({ balance, cells, placements: { value: placements, error } }) {
  const isComplete = (placements?.size ?? 0) >= cells.reduce((sum, cell) => sum + cell.sites, 0);
  const moves = [...placements?.values() ?? []].filter(({ moving, since, reason }) => moving || since && reason)
    .sort((a, b) => Number(!a.moving) - Number(!b.moving) || (b.since ?? '').localeCompare(a.since ?? '')).slice(0, MOVES_SHOWN);
  const rows = moves.map(({ id, title, cell, moving, since, why, reason }) => h('li', link(to('store', id),
    h('span', h('b', title), h('small', moving ? `From ${cell} to ${moving}` : reason?.startsWith('stayed') ? `In ${cell}, ${reason}` : `To ${cell}, ${why === 'nearest' ? 'its nearest cell' : why === 'pinned' ? 'pinned by an operator' : reason}`)),
    moving ? badge('moving') : h('time', when(since ?? '')))));

  return card('Latest moves', balance && `Balancing is ${balance.enabled ? 'on' : 'off'}`,
    balance?.activity && h('p', { class: 'note' }, `Automatic placement: ${balance.activity}.`),
    rows.length > 0 && h('ul', { class: 'rows moves flush' }, rows),
    (error || !isComplete || !rows.length) && h('p', { class: 'soft' }, error ?? (!placements ? 'Loading…' : isComplete ? 'No store has moved yet.' : `Moves are listed for only ${many(placements.size, 'store')}.`)));
}

/** @param {string[]} names @param {string} [word] */
const listed = (names, word = 'and') => names.join(', ').replace(/, (?=[^,]*$)/, ` ${word} `);

/** @param {Cell[]} cells */
const cellNames = cells => `${cells.length === 1 ? 'cell' : 'cells'} ${listed(cells.map(cell => cell.name))}`;

/** What happens when this node restarts now. @param {ClusterNode} node @param {ClusterNode[]} nodes @param {Cell[]} cells */
function impact(node, nodes, cells) {
  const stop = (/** @type {string} */ says) => ({ says, stops: true });
  if (node.state === 'away') return stop(node.needed ? 'Offline, and needed for a quorum. Start it, and do not stop it if it is running.' : 'Offline. Start it, or replace or delete it if it will not return.');
  if (nodes.length === 1) return stop('The service is unavailable until the node is back. No data is lost.');
  if (node.needed) return stop('Writes stop until the node is back: the other voters have no quorum');

  const stopped = cells.filter(cell => losesQuorum(cell, node.name)), led = cells.filter(cell => cell.leader === node.name);
  if (stopped.length) return stop(`Writes stop in ${cellNames(stopped)} until the node is back: the other voters have no quorum`);
  return { says: led.length ? `Writes pause for about 2 s in ${cellNames(led)}` : node.draining ? 'None: the node is drained' : 'None', stops: false };
}

/** Does a further cell have no majority without this node? Of the first cell, the node itself says so. @param {Cell} cell @param {string} node */
function losesQuorum(cell, node) {
  const voters = cell.nodes.filter(name => cell.replicas?.[name] !== 'learner');
  return cell.name !== 'first' && voters.includes(node) && 2 * voters.filter(name => name !== node && !replicaFault(cell, name)).length <= voters.length;
}

/** What can be done about it. @param {ClusterNode} node @param {ClusterNode[]} nodes @param {() => void} again */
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
