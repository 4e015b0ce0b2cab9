// Reads the twins of a device list: a page to show, or all rows to download.
import { compare, fieldOf, isColumn, valueOf } from './columns.js';
import { Refusal, ask, get, path } from './node.js';
import { count } from './parts.js';

/** @typedef {import('./types.d.ts').Selection} Selection @typedef {import('./types.d.ts').TwinPage} TwinPage */

const PAGE = 25;
/** No query selects by the state of any property, so such a list reads this many twins per request and filters them here. */
const FILTERED_PAGE = 200;
/** Pages in which few devices match may be empty. */
const REQUESTS_MAX = 50;
const DOWNLOAD_PAGE = 1_000, DOWNLOAD_ROWS_MAX = 100_000, DOWNLOAD_REQUESTS_MAX = 2_000;

/** The order that the address asks for, as `sort=tags.sku` or `sort=-tags.sku`. @param {URLSearchParams} query */
export function sortOf(query) {
  const sort = query.get('sort') ?? '', column = sort.replace(/^-/, '');
  return isColumn(column) ? { column, isDescending: column !== sort } : null;
}

/** @param {boolean | undefined} isPartial */
const queryRoute = isPartial => isPartial ? '/query?partial=true' : '/query';

/** One request's twins, by id. @param {Selection} selection @param {number} limit @param {string | null} cursor @returns {Promise<TwinPage>} */
async function read({ condition, site, isPartial, keep = () => true }, limit, cursor) {
  const { items, twins = items, next } = await (site ? get(path`/twins?site=${site}&limit=${String(limit)}&cursor=${cursor ?? ''}`)
    : ask('POST', queryRoute(isPartial), { query: `SELECT * FROM devices WHERE ${condition}`, limit, cursor }));
  return { twins: twins.filter(keep), next };
}

/** The page that the address asks for. `after` is a cursor, or in a sorted list an offset. @param {Selection} selection @param {URLSearchParams} query @returns {Promise<TwinPage>} */
export async function loadPage(selection, query) {
  const sort = sortOf(query);
  let next = query.get('after');
  if (sort && !selection.keep) {
    const end = Math.max(0, parseInt(next ?? '') || 0) + PAGE;
    const order = `${fieldOf(sort.column)}${sort.isDescending ? ' DESC' : ''}`;
    const { items } = await ask('POST', queryRoute(selection.isPartial), { query: `SELECT TOP ${end + 1} * FROM devices WHERE ${selection.condition} ORDER BY ${order}` });
    return { twins: items.slice(end - PAGE, end), next: items.length > end ? String(end) : null };
  }
  const twins = [];
  let requests = 0;
  do {
    const page = await read(selection, selection.keep ? FILTERED_PAGE : PAGE - twins.length, next);
    twins.push(...page.twins);
    next = page.next;
  } while (++requests < REQUESTS_MAX && next && twins.length < PAGE);
  if (sort) twins.sort((a, b) => compare(valueOf(a, sort.column), valueOf(b, sort.column), sort.isDescending));
  return { twins, next, requests, readAt: Date.now() };
}

/** These columns of all twins, in the list's order. Fails rather than give a part. @param {Selection} selection @param {URLSearchParams} query @param {string[]} columns */
export async function loadRows(selection, query, columns) {
  const sort = sortOf(query), rows = [];
  let next = null, requests = 0;
  do {
    const page = await read(selection, DOWNLOAD_PAGE, next);
    rows.push(...page.twins.map(twin => ({ key: sort && valueOf(twin, sort.column), cells: columns.map(column => valueOf(twin, column)) })));
    next = page.next;
    if (rows.length > DOWNLOAD_ROWS_MAX || ++requests > DOWNLOAD_REQUESTS_MAX) {
      throw new Refusal(413, 'too-large', `The console downloads at most ${count(DOWNLOAD_ROWS_MAX)} devices. Narrow the list, or use twinctl query --csv.`);
    }
  } while (next);
  if (sort) rows.sort((a, b) => compare(a.key, b.key, sort.isDescending));
  return rows.map(row => row.cells);
}
