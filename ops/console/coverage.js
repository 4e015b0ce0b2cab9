// A store's unwatched devices, and the question before an edit that would add some.
import { ask, get, path } from './node.js';
import { confirm } from './parts.js';

/** @typedef {import('./types.d.ts').Lapses} Lapses */

const LOADED_MAX = 500;
/** Longer than an audit of all twins takes. */
const PREVIEW_TIMEOUT_MS = 70_000;

/** The first lapses, if the store's summary counts any. @param {import('./types.d.ts').SiteSummary} site @returns {Promise<Lapses>} */
export async function loadLapses({ id, twins }) {
  const items = [];
  let cursor = twins?.unwatched && '';
  while (cursor != null && items.length < LOADED_MAX) {
    const page = await get(path`/sites/${id}/coverage?cursor=${cursor}`);
    items.push(...page.items.filter((/** @type {Lapses['items'][0]} */ pair) => pair.cause));
    cursor = page.next;
  }
  return { items, isComplete: Boolean(twins) && cursor == null };
}

/** The effects of a draft. The edit itself refuses an invalid one. @param {object} draft @returns {Promise<{ warnings: string[], losesCoverage?: boolean, losesReadings?: boolean }>} */
export const effectsOf = draft => ask('POST', '/config:test', draft, PREVIEW_TIMEOUT_MS).catch(({ status, message }) =>
  status === 400 ? { warnings: [] } : { warnings: [`The devices could not be checked: ${message}`], losesCoverage: true });

/** Sends an edit whose effects the person has seen. One of a watch must say that. @param {string} method @param {string} address @param {unknown} [body] */
export const askApproved = (method, address, body) => ask(method, address, body, PREVIEW_TIMEOUT_MS)
  .catch(refusal => refusal.code === 'loses-coverage' ? ask(method, `${address}?discard=coverage`, body) : Promise.reject(refusal));

/** Asks before a loss. @param {string} subject @param {object} draft @returns {Promise<string[] | null>} The warnings; null: the person went back. */
export async function approve(subject, draft) {
  const { warnings, losesCoverage, losesReadings } = await effectsOf(draft);
  return losesCoverage || losesReadings ? new Promise(resolve => confirm(`Save ${subject}, and ${losesReadings ? 'delete readings' : 'leave devices unwatched'}?`, warnings, 'Save anyway', () => resolve(warnings)).addEventListener('close', () => resolve(null))) : warnings;
}
