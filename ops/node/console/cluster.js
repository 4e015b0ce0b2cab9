// Cluster: the nodes and cells, which node leads, and what a restart would break.
import { Refusal, ask, get, path } from './node.js';
import { backupSection, latestBackup } from './backup.js';
import { cellsSection, cellsStopped } from './cells.js';
import { count, h, many, mark, notice, say, section, table, when } from './parts.js';
import { loadRoundTrips, waysSection } from './ways.js';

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
