// A store's unwatched devices.
import { get, path } from './node.js';

/** @typedef {import('./types.d.ts').Lapses} Lapses */

const LOADED_MAX = 500;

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
