// The contents that are on their way to a store's gateways.
import { get, path } from './node.js';
import { count, h, percent, section, table, when } from './parts.js';

/**
 * @typedef {{ sha256: string, name: string | null, sizeBytes: number | null, gateway: string, haveBytes: number, prefetch: boolean, state: string,
 *   from: string | null }} Transfer
 * @typedef {{ since: string, lineBytes: number, copiedBytes: number, items: Transfer[] }} Transfers
 */

const SHOWN_MAX = 20;

/** @type {Record<string, string>} */
const STATES = {
  fetching: 'Downloading', copying: 'Copying', waiting: 'Waiting for another download', paused: 'Paused', 'no-room': 'No room in the cache',
  missing: 'Not uploaded', 'not-named': 'No longer needed by any device', 'disk-failed': 'Disk failure',
};

/** Never fails, so that the rest of the page is shown. @param {string} site @returns {Promise<Transfers | null>} */
export const loadTransfers = site => get(path`/sites/${site}/content`).catch(() => null);

const size = (/** @type {number} */ bytes) => bytes < 1e6 ? `${count(Math.ceil(bytes / 1e3))} kB` : `${(bytes / 1e6).toFixed(1)} MB`;

/** @param {string} site @param {Transfers | null} transfers */
export function contentTransfers(site, transfers) {
  if (!transfers) return h('p', { class: 'soft' }, 'Content transfers could not be loaded.');
  const { items, since, lineBytes, copiedBytes } = transfers;
  const row = (/** @type {Transfer} */ item) => [item.name ?? item.sha256.slice(0, 12), item.sizeBytes === null ? '' : size(item.sizeBytes), item.gateway,
    item.sizeBytes ? percent(item.haveBytes, item.sizeBytes) : '',
    `${STATES[item.state] ?? item.state}${item.from ? ` from ${item.from}` : ''}${item.prefetch ? ' (prefetch)' : ''}`];
  return (items.length > 0 || lineBytes > 0) && section('Content transfers',
    items.length > 0 && table('Content transfers', [['Content'], ['Size'], ['Gateway'], ['Progress'], ['State']], items.slice(0, SHOWN_MAX).map(row)),
    items.length > SHOWN_MAX && h('p', { class: 'soft' }, 'List all with ', h('code', `twinctl site content ${site}`)),
    h('p', { class: 'soft' }, `${size(lineBytes)} downloaded from the cluster, and ${size(copiedBytes)} copied between gateways. Counting began: `, when(since)));
}
