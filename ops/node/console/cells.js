// Cells on the Cluster screen: who leads, who votes, and which would stop without a node.
import { asked, counted, h, mark, section, table } from './parts.js';

/** @typedef {import('./types.d.ts').Cell} Cell @typedef {import('./types.d.ts').ClusterNode} ClusterNode */

/** Further cells that have no majority without this node. Of the first one the node itself says so. @param {ClusterNode} node @param {ClusterNode[]} nodes @param {Cell[]} cells */
export function cellsStopped(node, nodes, cells) {
  const others = nodes.filter(other => other !== node && other.state !== 'away').map(other => other.name);
  return cells.filter(cell => cell.name !== 'first' && cell.nodes.includes(node.name) && 2 * cell.nodes.filter(name => others.includes(name)).length <= cell.nodes.length);
}

/** @param {Cell[]} cells @param {ClusterNode[]} nodes */
export function cellsSection(cells, nodes) {
  const member = (/** @type {Cell} */ cell, /** @type {string} */ name) => {
    const [kind, says] = nodes.find(node => node.name === name)?.state === 'away' ? ['away', ' is away'] : name === cell.leader ? ['active', ' leads'] : ['standby', ''];
    return h('li', mark(kind), name + says);
  };
  return section('Cells: who leads, who votes', table('Cells', [['Cell'], ['Nodes'], ['Stores', 'n']], cells.map(cell =>
    [[cell.name, !cell.leader && h('small', 'no node leads it')], h('ul', { class: 'legend' }, cell.nodes.map(name => member(cell, name))), counted(cell.sites, asked(`cell = '${cell.name}'`))])));
}
