// A new change from a price list: each device gets values of its own.
import { Refusal, ask, path } from './node.js';
import { h, many, to } from './parts.js';
import { ListError, readPriceTable } from './price-table.js';

/** The page holds the list in memory several times over. */
const FILE_MIB_MAX = 16;
const FAULTS_SHOWN = 10;
const UPLOAD_TIMEOUT_MS = 10 * 60_000;

/** @typedef {{ line: number, item: Record<string, any> }} Listed @typedef {{ line: number, why: string }} Fault */

/** Finds the devices of each row: by its id, or by asking for all that have its tags. @param {ReturnType<typeof readPriceTable>} table */
async function resolve({ keys, rows }) {
  /** @type {Listed[]} */
  const listed = [];
  /** @type {Fault[]} */
  const faults = [];
  if (keys[0] === 'deviceId') return { listed: rows.map(({ line, key: [id], values }) => ({ line, item: { id, ...values } })), faults };
  const byKey = new Map(), found = new Set();
  for (const row of rows) {
    const key = JSON.stringify(row.key);
    if (byKey.has(key)) faults.push({ line: row.line, why: `line ${byKey.get(key).line} has the same ${row.key.join(' ')}` });
    else byKey.set(key, row);
  }
  const query = `SELECT deviceId, ${keys.map((key, at) => `${key} AS key${at}`).join(', ')} FROM devices WHERE ${keys.map(key => `IS_DEFINED(${key})`).join(' AND ')}`;
  let cursor = null;
  do {
    /** @type {{ items: Record<string, any>[], next: string | null }} */
    const page = await ask('POST', '/query', { query, cursor });
    for (const twin of page.items) {
      const row = byKey.get(JSON.stringify(keys.map((_, at) => String(twin[`key${at}`]))));
      if (row) listed.push({ line: row.line, item: { id: twin.deviceId, ...row.values } });
      found.add(row);
    }
    cursor = page.next;
  } while (cursor);
  for (const row of byKey.values()) if (!found.has(row)) faults.push({ line: row.line, why: `no device has ${row.key.join(' ')}` });
  return { listed, faults };
}

/** Asks for a list, says whom it would reach, and begins it when that is right. @param {object} rule When waves go on, and when they stop. */
export function priceListForm(rule) {
  const wrong = h('p', { id: 'list-wrong', class: 'wrong', role: 'alert' }), found = h('div', { id: 'list-found', role: 'status' });
  const file = h('input', { id: 'list', type: 'file', required: true, accept: '.csv,.tsv,.txt', 'aria-describedby': 'list-wrong columns' });
  const decimal = h('select', { id: 'decimal' }, h('option', { value: '' }, 'As the numbers tell'), h('option', { value: '.' }, 'A point: 2.49'), h('option', { value: ',' }, 'A comma: 2,49'));
  const id = h('input', { id: 'list-id', required: true, spellcheck: 'false', autocomplete: 'off', maxlength: 64, pattern: '[A-Za-z0-9._\\-]+', placeholder: 'prices-1224', title: 'Letters, digits, dots, dashes and underscores' });
  const pace = h('select', { id: 'list-pace' }, h('option', { value: 'waves' }, 'Few stores first, then a tenth, then all'), h('option', { value: 'all' }, 'All at once'));
  const look = h('button', 'Read the list'), begin = h('button', { class: 'main', hidden: true }, 'Send the list'), without = h('button', { class: 'main', hidden: true }, 'Begin without these lines');
  /** @type {Listed[]} */
  let listed = [];
  const back = () => {
    begin.hidden = without.hidden = true;
    found.textContent = wrong.textContent = '';
  };
  const tell = (/** @type {string} */ text, /** @type {Fault[]} */ faults, all = faults.length) => found.replaceChildren(h('p', text, all > 0 && ` ${many(all, 'line changes', 'lines change')} no device:`),
    ...faults.sort((a, b) => a.line - b.line).slice(0, FAULTS_SHOWN).map(({ line, why }) => h('p', { class: 'wrong' }, `Line ${line}: ${why}`)));
  const read = async () => {
    if (file.files[0].size > FILE_MIB_MAX << 20) throw new ListError(`The file has more than ${FILE_MIB_MAX} MiB. Take twinctl change start NAME --from FILE for it.`);
    const bytes = await file.files[0].arrayBuffer().catch(() => { throw new ListError('The file was changed or moved. Choose it again.'); });
    const resolved = await resolve(readPriceTable(new Uint8Array(bytes), decimal.value));
    listed = resolved.listed;
    const [{ id: first, ...values } = { id: '' }] = listed.slice(0, 1).map(one => /** @type {any} */ (one.item));
    tell(listed.length ? `It has values for ${many(listed.length, 'device')}. ${first} would get ${JSON.stringify(values)}.` : 'It has values for no device.', resolved.faults);
    begin.hidden = listed.length === 0;
  };
  const send = async () => {
    const waves = pace.value === 'waves' && { waves: [{ percent: 0.01 }, { percent: 10 }, { percent: 100 }], ...rule };
    await ask('POST', '/changes', { id: id.value, list: true, ...waves });
    const lines = new Blob(listed.map(({ item }) => `${JSON.stringify(item)}\n`), { type: 'application/x-ndjson' });
    /** @type {{ refused: number, faults: { line: number, deviceId: string | null, detail: string }[] }} */
    const { refused, faults } = await ask('PUT', path`/changes/${id.value}/twins`, lines, UPLOAD_TIMEOUT_MS);
    if (!refused) return void (location.hash = to('change', id.value));
    tell('Nothing is changed yet: send a better list, or begin all the same.', faults.map(({ line, detail }) => ({ line: listed[line - 1].line, why: detail })), refused);
    without.hidden = false;
  };
  const resume = async () => {
    await ask('POST', path`/changes/${id.value}/resume`);
    location.hash = to('change', id.value);
  };
  const submit = async (/** @type {any} */ event) => {
    event.preventDefault();
    back();
    look.disabled = true;
    found.textContent = 'One moment…';
    try {
      await (event.submitter === begin ? send : event.submitter === without ? resume : read)();
    } catch (refusal) {
      if (!(refusal instanceof Refusal || refusal instanceof ListError)) throw refusal;
      back();
      wrong.textContent = refusal.message;
    } finally {
      look.disabled = false;
    }
    // The button that had the focus is hidden now.
    if (document.activeElement === document.body) [without, begin, look].find(button => !button.hidden)?.focus();
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit, oninput: back },
    h('label', { for: 'list' }, 'The list, saved as CSV'), file, h('label', { for: 'list-id' }, 'Its name'), id, h('label', { for: 'list-pace' }, 'How'), pace,
    wrong, h('label', { for: 'decimal' }, 'Decimal mark'), decimal, found, h('div', { class: 'buttons' }, look, begin, without),
    h('p', { id: 'columns', class: 'soft' }, 'The columns ', h('code', 'id'), ', or ', h('code', 'site'), ' and tags such as ', h('code', 'tags.sku'), ', find the devices. The others, such as ', h('code', 'price'), ', are what they get.'));
}
