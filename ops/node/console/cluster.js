// Cluster: the nodes and cells, which node leads, what a restart would break, round-trip times and the latest backup.
import { Refusal, ask, get, path } from './node.js';
import { asked, count, counted, h, many, mark, notice, say, scrolling, section, table, when } from './parts.js';

/** What is wrong with a node's disk, and what to do. */
const disks = {
  full: 'is full, and the node takes no writes. Free some room: it goes on by itself.',
  hangs: 'does not end a write. Look at the device and at the kernel’s log.',
};

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Nodes & { cells: import('./types.d.ts').Cell[], trips: import('./types.d.ts').RoundTrip[] | null, backup: Awaited<ReturnType<typeof latestBackup>> }>} */
export const cluster = {
  every: () => 3_000,
  async load({ data }) {
    const [nodes, { cells }, trips, backup] = await Promise.all([get('/nodes'), get('/cells'), loadRoundTrips(), latestBackup(data?.backup)]);
    return { ...nodes, cells, trips, backup };
  },
  draw({ data: { nodes, active, lossesSurvived, cells, trips, backup }, again }) {
    const away = nodes.filter(node => node.state === 'away').map(node => node.name), unsafe = nodes.filter(node => verdict(node, nodes, cells)[0] === 'cut').map(node => node.name);
    const heading = nodes.length === 1 ? 'One node. While it restarts, everybody waits.'
      : away.length ? `${listed(away)} ${away.length === 1 ? 'is' : 'are'} away. ${unsafe.length ? `Do not restart ${listed(unsafe, 'or')} now.` : 'Writes go on.'}`
        : unsafe.length ? `All nodes answer. Do not restart ${listed(unsafe, 'or')} now.` : 'All nodes answer. Any one of them can be restarted.';
    return [
      h('h1', heading),
      h('p', { class: 'lead' }, cells.length > 1 ? `${active} leads the first of ${cells.length} cells. There, writes ` : `${active} leads. Writes `, lossesSurvived === 0 ? 'stop with the loss of one voting node.' : `go on after the loss of any ${lossesSurvived === 1 ? 'one node' : `${lossesSurvived} nodes`}.`),
      nodes.map(({ name, disk }) => disk && disk !== 'ok' && h('div', { class: 'reason' }, mark('alarm'), h('p', `The disk of ${name} ${disks[disk]}`))),
      section('If I restart this one', table('Nodes', [['Node'], ['What it would break'], ['State', 'wide'], ['Disk', 'wide'], ['Its copy lacks', 'n wide'], ['Gateways', 'n wide']], nodes.map(node => {
        const [kind, says] = verdict(node, nodes, cells);
        return [[node.name, h('small', node.startedAt ? `since ${when(node.startedAt)}` : '')],
          h('div', { class: 'verdict' }, mark(kind), h('span', says), action(node, nodes, again)),
          h('span', { class: 'state' }, mark(node.state === 'active' ? 'active' : node.state === 'away' ? 'away' : 'standby'), node.state), node.disk ?? '–',
          node.lagEntries == null ? '–' : many(node.lagEntries, 'entry', 'entries'), node.gateways ? count(node.gateways.connected) : '–'];
      }))),
      h('div', { class: 'even' }, cells.length > 1 && cellsSection(cells, nodes), nodes.length > 1 && trips && waysSection(nodes, trips), backupSection(backup)),
      nodes.length === 1 && notice('Let stores go on while a node restarts', 'Three nodes do that: invite two more.', h('code', 'twinctl node invite --out n2.token')),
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
  if (node.state === 'away' && node.needed) return ['away', 'It is away, and a cell may rely on it: start it if it is down, and else leave it running.'];
  if (node.state === 'away') return ['away', 'It is away: start it. Until then the cluster stands fewer losses.'];
  if (nodes.length === 1) return ['cut', 'Everybody waits until it is back. Nothing is lost.'];
  if (node.needed) return ['cut', 'Writes stop until it is back: without it the voting nodes are no majority.'];
  const stores = (/** @type {import('./types.d.ts').Cell[]} */ some) => listed(some.map(cell => `cell ${cell.name} (${many(cell.sites, 'store')})`));
  const stopped = cellsStopped(node, nodes, cells), led = cells.filter(cell => cell.leader === node.name);
  if (stopped.length) return ['cut', `Writes stop in ${stores(stopped)} until it is back: too few of the other voters answer.`];
  if (cells.length > 1 && led.length) return ['safe', `Writes wait for about two seconds in ${stores(led)}. Drain it first, and none do.`];
  if (node.state === 'active') return ['safe', 'All wait for about two seconds, until another node leads. Drain it first, and nobody does.'];
  if (node.draining) return ['safe', 'Nothing: it is drained.'];
  return ['safe', 'Nothing.'];
}

/** What can be done about it. @param {import('./types.d.ts').ClusterNode} node @param {import('./types.d.ts').ClusterNode[]} nodes @param {() => void} again */
function action(node, nodes, again) {
  if (nodes.length === 1 || node.state === 'away') return null;
  const act = async (/** @type {string} */ verb, /** @type {string} */ done) => {
    say(`${node.name}: one moment…`);
    try {
      await ask('POST', path`/nodes/${node.name}/` + verb);
      say(done);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.message);
    }
    again();
  };
  return node.draining ? h('button', { 'aria-label': `End the drain of ${node.name}`, onclick: () => act('resume', `${node.name} may lead again.`) }, 'End the drain')
    : h('button', { 'aria-label': `Drain ${node.name}`, onclick: () => act('drain', `${node.name} is drained: restart it within an hour.`) }, 'Drain');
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
    const [kind, says] = nodes.find(node => node.name === name)?.state === 'away' ? ['away', ' is away'] : name === cell.leader ? ['active', ' leads'] : ['standby', ''];
    return h('li', mark(kind), name + says);
  };
  return section('Cells: who leads, who votes', table('Cells', [['Cell'], ['Nodes'], ['Stores', 'n']], cells.map(cell =>
    [[cell.name, !cell.leader && h('small', 'no node leads it')], h('ul', { class: 'legend' }, cell.nodes.map(name => member(cell, name))), counted(cell.sites, asked(`cell = '${cell.name}'`))])));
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
  return section('Ways between nodes, there and back',
    scrolling(table('Round trips between nodes', [['From'], ...names.map(name => /** @type {[string, string]} */ ([`to ${name}`, 'n']))], names.map(from => [from, ...names.map(to => way(from, to))]))),
    h('p', { class: 'soft' }, 'Each write waits for one of them: from the leader of its cell to the nearest other voter.'));
}

/** Reading the logs of all nodes is too much for every few seconds. */
const EVERY_MS = 60_000;
const ENTRIES_MAX = 1_000;

/** @typedef {{ at: string, who?: string, what: string, status?: number }} Entry */
/** @typedef {{ readAt: number, latest?: Entry, since?: string, unreached?: string[] }} Backup `since`: older entries were not read. */

/** @param {Backup} [known] @returns {Promise<Backup>} */
async function latestBackup(known) {
  if (known && Date.now() - known.readAt < EVERY_MS) return known;
  /** @type {{ entries: Entry[], unreached?: string[] }} */
  const { entries, unreached } = await get(`/audit?kind=changes&node=all&limit=${ENTRIES_MAX}`);
  const latest = entries.find(entry => entry.what === 'POST /backup' && entry.status === 200);
  return { readAt: Date.now(), latest, unreached, since: entries.length === ENTRIES_MAX ? entries.at(-1)?.at : undefined };
}

/** @param {Backup} backup */
const backupSection = ({ latest, since, unreached }) => section('Backup', latest
  ? h('p', `The latest was begun ${when(latest.at)} by ${latest.who}. Whether it arrived whole is known where it went.`)
  : [h('p', since ? `The audit log has none since ${when(since)}.` : 'The audit log has none.'), h('p', 'Take one while the cluster works: ', h('code', 'twinctl backup DIR'))],
  !!unreached?.length && h('p', { class: 'soft' }, `Not read: the log of ${unreached.join(', ')}.`));
