// The edits of a store that the cluster has overruled.
import { get, path } from './node.js';
import { h, link, section, table, to, when } from './parts.js';

/**
 * @typedef {{ at: string, deviceId: string, gateway: string, by: string, detail: string | null,
 *   changes: { path: string, to: unknown, cluster: unknown }[] }} Edit
 */

const SHOWN_MAX = 10;

/** Never fails, so that the rest of the page is shown. @param {string} site @returns {Promise<Edit[] | null>} */
export const loadOverruledEdits = site => get(path`/sites/${site}/edits?overruled=true`).then(({ items }) => items, () => null);

const shown = (/** @type {unknown} */ value) => value === null ? 'nothing' : JSON.stringify(value);

/** @param {string} site @param {Edit[] | null} edits */
export function overruledEdits(site, edits) {
  if (!edits) return h('p', { class: 'soft' }, 'Could not load the in-store edits that the cluster overruled.');
  const row = (/** @type {Edit} */ edit) => [when(edit.at), link(to('device', edit.deviceId), edit.deviceId), `${edit.by} via ${edit.gateway}`,
    edit.changes.map(change => h('div', `${change.path.slice(1)}: the store set ${shown(change.to)}, the cluster kept ${shown(change.cluster)}`)), edit.detail ?? ''];
  return edits.length > 0 && section('Overruled edits',
    table('Overruled edits', [['Time'], ['Device'], ['Edited by'], ['Edit'], ['Reason']], edits.slice(0, SHOWN_MAX).map(row)),
    edits.length > SHOWN_MAX && h('p', { class: 'soft' }, 'List more with ', h('code', `twinctl site edits ${site} --overruled`)));
}
