// An answer: the devices behind a number, or behind any question.
import { Refusal, ask, may, ownStore } from './node.js';
import { asked, count, h, link, many, notice, scrolling, section, table, to } from './parts.js';
import { loadTitles, storeLink } from './trouble.js';

const ROWS_SHOWN = 50;
/** Pages in which few devices fit are empty; after so many the command line goes on. */
const PAGES_MAX = 20;
/** A question may go through all twins: nobody wants that every few seconds. */
const EVERY_MS = 10 * 60_000;
const EXAMPLE = "tags.kind = 'label' AND properties.reported.battery < 20";

/** @typedef {{ question: string, columns: string[], rows: Record<string, unknown>[], more: boolean, next: string | null, sites: { site: string, devices: number }[] | null, wrong: string }} Answer */

/** Is it a whole question, and not only a condition? @param {string} text */
const isWhole = text => /^\s*select\b/i.test(text);

/** Stores with how many of the devices each has for which a condition holds. @param {string} condition @returns {Promise<{ site: string, devices: number }[]>} */
export const bySite = async condition =>
  (await ask('POST', '/query', { query: `SELECT site, COUNT() AS devices FROM devices WHERE ${condition} GROUP BY site ORDER BY devices DESC` })).items;

/** Rows of an answer, from a cursor on. Grouped and ordered rows have no `next`. @param {string} query @param {string | null} cursor */
async function rowsOf(query, cursor) {
  /** @type {Record<string, unknown>[]} */
  const rows = [];
  /** @type {string[]} */
  let columns = [];
  for (let page = 0; page < PAGES_MAX && rows.length < ROWS_SHOWN; page++) {
    const answer = await ask('POST', '/query', { query, limit: ROWS_SHOWN - rows.length, ...(cursor && { cursor }) });
    columns = answer.columns ?? ['deviceId', 'site', 'connectionState'];
    rows.push(...answer.items);
    cursor = answer.next;
    if (!cursor) break;
  }
  return { columns, rows: rows.slice(0, ROWS_SHOWN), more: cursor !== null || rows.length > ROWS_SHOWN, next: cursor };
}

/** @type {import('./types.d.ts').Screen<Answer>} */
export const answer = {
  every: () => EVERY_MS,
  async load({ query }) {
    const question = query.get('q') ?? '', nothing = { question, columns: [], rows: [], more: false, next: null, sites: null, wrong: '' };
    if (!question.trim()) return nothing;
    try {
      const [sites] = await Promise.all([isWhole(question) ? null : bySite(question), loadTitles()]);
      return { ...nothing, sites, ...await rowsOf(isWhole(question) ? question : `SELECT deviceId, site, gateway, connectionState FROM devices WHERE ${question}`, query.get('after')) };
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 400) return { ...nothing, wrong: refusal.message };
      throw refusal;
    }
  },
  draw({ data: { question, columns, rows, more, next, sites, wrong }, query }) {
    const form = h('form', { class: 'question', 'data-own': '', onsubmit: (/** @type {any} */ event) => {
      event.preventDefault();
      location.hash = asked(event.target.question.value).slice(1);
    } }, h('label', { for: 'question' }, 'Which devices, or a whole question'), h('textarea', { id: 'question', name: 'question', rows: 2, spellcheck: 'false', placeholder: EXAMPLE }, question), h('button', 'Ask'));
    if (!question.trim()) return [h('h1', 'What would you like to know?'), form, h('p', 'Such as ', link(asked(EXAMPLE), EXAMPLE))];
    if (wrong) return [h('h1', 'This question has a mistake'), form, notice('Where', wrong)];
    const devices = sites?.reduce((all, one) => all + one.devices, 0) ?? 0;
    const heading = h('h1', sites ? devices ? `${many(devices, 'device')} in ${many(sites.length, 'store')}` : 'No device fits' : many(rows.length, 'row'), !sites && more && ', and more');
    const change = query.get('change');
    const origin = change && h('p', { class: 'lead' }, 'These fit now. ', link(to('change', change), change), ' counts the devices that it found when it began, so its number may differ.');
    /** This answer's address with a parameter set. @param {string} name @param {string} value */
    const further = (name, value) => `#/ask?${new URLSearchParams({ ...Object.fromEntries(query), [name]: value })}`;
    if (!rows.length && !next && !query.has('after')) {
      return [heading, origin, form, notice('If you expected some', 'A comparison with something that a device never reported is neither true nor false. Such devices are found by ', h('code', 'NOT IS_DEFINED(properties.reported.…)'))];
    }
    const cell = (/** @type {Record<string, unknown>} */ row, /** @type {string} */ column) => {
      const value = row[column];
      if (value === undefined) return h('span', { class: 'soft' }, 'none');
      if (typeof value === 'string' && column === 'deviceId') return link(to('device', value), value);
      if (typeof value === 'string' && column === 'site') return sites ? storeLink(value) : link(to('store', value), value);
      return typeof value === 'string' ? value : typeof value === 'number' ? count(value) : JSON.stringify(value);
    };
    const stores = query.has('all') ? sites : sites?.slice(0, ROWS_SHOWN);
    const whole = isWhole(question) ? question : `SELECT * FROM devices WHERE ${question}`;
    return [heading, origin, form,
      sites && may('steer') && !ownStore() && h('p', link(`#/changes?where=${encodeURIComponent(question)}`, `Change ${devices === 1 ? 'this device' : `these ${count(devices)} devices`}`)),
      stores && stores.length > 1 && !query.has('after') && section('By store', table('Devices by store', [['Store'], ['Devices', 'n']], stores.map(({ site, devices }) =>
        [storeLink(site), link(asked(`site = '${site}' AND (${question})`), count(devices))])),
      sites && sites.length > stores.length && h('p', link(further('all', ''), `And ${count(sites.length - stores.length)} more`))),
      section(sites ? 'Devices' : 'Answer', scrolling(table('Answer', columns.map((column, at) => [column, sites && at > 1 ? 'wide' : '']), rows.map(row => columns.map(column => cell(row, column)))))),
      more && h('p', { class: 'lead' }, next ? [link(further('after', next), 'The next ones'), '. '] : `The first ${rows.length}. `,
        'For all of them: ', h('code', `twinctl query "${whole.replace(/["$`\\]/g, '\\$&')}" --csv`))];
  },
};
