// Who changed a device: the latest changes of what it should have and of its tags.
import { Refusal, get, ownStore, path } from './node.js';
import { h, link, section, table, to, when } from './parts.js';

/** @typedef {import('./types.d.ts').HistoryEntry} HistoryEntry */
/** @typedef {import('./types.d.ts').Child} Child */

/** Asks for a device's history. Null where the active node is of a release without one. @param {string} id @returns {Promise<HistoryEntry[] | null>} */
export async function loadHistory(id) {
  try {
    return (await get(path`/twins/${id}/history`)).history;
  } catch (refusal) {
    if (refusal instanceof Refusal && refusal.status === 404) return null;
    throw refusal;
  }
}

/** @param {unknown} value */
const isObject = value => value !== null && typeof value === 'object' && !Array.isArray(value);
/** @param {unknown} value */
const shown = value => value == null ? h('span', { class: 'soft' }, 'none') : h('code', JSON.stringify(value));

/** A line for each property that a patch changes. @param {string} at @param {Record<string, any>} patch @param {Record<string, any>} before @returns {Child[]} */
const lines = (at, patch, before) => Object.entries(patch).map(([key, value]) => isObject(value) && isObject(before[key]) ? lines(`${at}/${key}`, value, before[key])
  : h('div', h('code', `${at}/${key}`), ' from ', shown(before[key]), ' to ', shown(value)));

/** @param {string} name @param {import('./types.d.ts').HistoryDiff} [diff] @returns {Child} */
const changed = (name, diff) => diff && [lines(name, diff.patch, diff.before),
  diff.shortened && h('div', { class: 'soft' }, `More of ${name}, too large to keep${diff.omitted?.length ? `: ${diff.omitted.join(', ')}` : ''}.`)];

/** @param {HistoryEntry['by']} by @returns {Child} */
function author({ token, parent, policy, change, client, certificate }) {
  if (certificate) return `client ${client} with certificate ${certificate.slice(0, 12)}`;
  const who = policy ? `policy ${policy}` : parent ? `${parent}, in the console` : token ?? 'unknown';
  return change ? [who, ', by the change ', ownStore() ? change : link(to('change', change), change)] : who;
}

/** The section of a device's screen, the latest change first. @param {HistoryEntry[]} history */
export const historySection = history => section('Who changed it', history.length
  ? table('History', [['When'], ['Who'], ['What']], history.toReversed().map(entry =>
    [when(entry.at), author(entry.by), [changed('desired', entry.desired), changed('tags', entry.tags)]]))
  : h('p', { class: 'soft' }, 'No change is recorded.'));
