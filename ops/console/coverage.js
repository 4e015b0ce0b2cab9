// A store's unwatched devices, and the question before an edit that would add some.
import { ask, get, path } from './node.js';
import { confirm, h, link, mark, section, stacking, table, to } from './parts.js';
import { t } from './words.js';

/** @typedef {{ deviceId: string, kind: string, name: string, cause: string | null, reason: string }} Lapse */

const LISTED_MAX = 50;
/** Longer than an audit of all twins takes. */
const PREVIEW_TIMEOUT_MS = 70_000;

/** The first lapses, if the store's summary counts any. @param {import('./types.d.ts').SiteSummary} site @returns {Promise<Lapse[]>} */
export async function loadLapses({ id, twins }) {
  const lapses = [];
  for (let cursor = twins?.unwatched && ''; cursor != null && lapses.length <= LISTED_MAX;) {
    const page = await get(path`/sites/${id}/coverage?cursor=${cursor}`);
    lapses.push(...page.items.filter((/** @type {Lapse} */ pair) => pair.cause));
    cursor = page.next;
  }
  return lapses;
}

/** @param {Lapse[]} lapses @param {string} id */
export const lapseMark = (lapses, id) => lapses.some(lapse => lapse.deviceId === id && lapse.kind !== 'series') && h('span', { class: 'state' }, mark('blind'), t('unwatched'));

/** @param {Lapse[]} lapses */
export const lapseSection = lapses => lapses.length > 0 && section('Unwatched devices',
  stacking(table('Unwatched devices', [['Device'], ['Definition'], ['Cause'], ['Reason']],
    lapses.slice(0, LISTED_MAX).map(({ deviceId, name, cause, reason }) => [link(to('device', deviceId), deviceId), name, cause, reason]))),
  lapses.length > LISTED_MAX && h('p', 'List the others with ', h('code', 'twinctl coverage')));

/** The effects of a draft. The edit itself refuses an invalid one. @param {object} draft @returns {Promise<{ warnings: string[], losesCoverage?: boolean, losesReadings?: boolean }>} */
export const effectsOf = draft => ask('POST', '/config:test', draft, PREVIEW_TIMEOUT_MS).catch(({ status, message }) =>
  [400, 404].includes(status) ? { warnings: [] } : { warnings: [`The devices could not be checked: ${message}`], losesCoverage: true });

/** Sends an edit whose effects the person has seen. One of a watch must say that. @param {string} method @param {string} address @param {unknown} [body] */
export const askApproved = (method, address, body) => ask(method, address, body, PREVIEW_TIMEOUT_MS)
  .catch(refusal => refusal.code === 'loses-coverage' ? ask(method, `${address}?discard=coverage`, body) : Promise.reject(refusal));

/** Asks before a loss. @param {string} subject @param {object} draft @returns {Promise<string[] | null>} The warnings; null: the person went back. */
export async function approve(subject, draft) {
  const { warnings, losesCoverage, losesReadings } = await effectsOf(draft);
  return losesCoverage || losesReadings ? new Promise(resolve => confirm(`Save ${subject}, and ${losesReadings ? 'delete readings' : 'leave devices unwatched'}?`, warnings, 'Save anyway', () => resolve(warnings)).addEventListener('close', () => resolve(null))) : warnings;
}
