// A new change from a price list. The node reads the file.
import { remember, remembered } from './list-memory.js';
import { Refusal, ask, path, startChange } from './node.js';
import { h, many, setText, table, to } from './parts.js';
import { previewParts } from './preview.js';
import { waveGates } from './wave-gates.js';

const FILE_MIB_MAX = 128;
const FAULTS_SHOWN = 10;
const UPLOAD_TIMEOUT_MS = 20 * 60_000;

/** @typedef {import('./types.d.ts').ListReport} ListReport */

/** Previews a list, and starts it once the user agrees. @param {object} rule When waves go on, and when they stop. */
export function priceListForm(rule) {
  const wrong = h('p', { id: 'list-wrong', class: 'wrong', role: 'alert' }), found = h('div', { id: 'list-found', role: 'status' });
  const file = h('input', { id: 'list', type: 'file', required: true, accept: '.csv,.tsv,.txt,.xlsx', 'aria-describedby': 'list-wrong columns' });
  const id = h('input', { id: 'list-id', required: true, spellcheck: 'false', autocomplete: 'off', maxlength: 64, pattern: '[A-Za-z0-9._\\-]+', placeholder: 'prices-1224', title: 'Letters, digits, dots, dashes and underscores' });
  const pace = h('select', { id: 'list-pace' }, h('option', { value: 'waves' }, 'In waves: one store, then 10 %, then all'), h('option', { value: 'all' }, 'All at once'));
  const pilot = h('input', { id: 'list-pilot', spellcheck: 'false', autocomplete: 'off', placeholder: 'Default: the first store by id' });
  const waves = () => [pilot.value.trim() ? { sites: [pilot.value.trim()] } : { percent: 0.01 }, { percent: 10 }, { percent: 100 }];
  pace.addEventListener('change', () => { pilot.disabled = pace.value !== 'waves'; });
  const gates = waveGates('list', pace);
  let hasContent = false;
  const options = h('textarea', { id: 'list-options', rows: 2, spellcheck: 'false', placeholder: 'column Notes=ignore\nremoveMarker DELETE' });
  const previewButton = h('button', { onclick: () => back() }, 'Preview list'), begin = h('button', { class: 'main', hidden: true });
  /** The bytes that were previewed, and the number of their faulty lines. */
  let content = new Blob(), skipped = 0;
  /** The options that were chosen by a button. They resolve doubts about one file, and would hide those about the next. @type {string[]} */
  let chosen = [];
  file.addEventListener('change', () => {
    options.value = options.value.split('\n').filter((/** @type {string} */ line) => !chosen.includes(line)).join('\n');
    chosen = [];
  });
  const back = () => {
    begin.hidden = true;
    found.textContent = wrong.textContent = '';
  };
  /** The options as query parameters. @param {string[][]} more */
  const query = (...more) => `?${new URLSearchParams([...options.value.split('\n').filter((/** @type {string} */ line) => line.trim()).map((/** @type {string} */ line) => {
    const [name, ...value] = line.trim().split(' ');
    return [name, value.join(' ')];
  }), ...more])}`;
  const problem = (/** @type {ListReport['faults'][0]} */ { line, column, detail, options: choices }) => h('p',
    h('span', { class: 'wrong' }, line && [`Line ${line}`, column && [', column ', column], ': '], detail),
    choices.map(({ name, value }) => [' ', h('button', { type: 'button', onclick: () => {
      options.value = `${options.value.trim()}\n${name} ${value}`.trim();
      chosen.push(`${name} ${value}`);
      // A placeholder is for the user to replace.
      /HEADER=|\.NAME$/.test(value) ? options.focus() : previewButton.click();
    } }, `${name} ${value}`)]));
  const faults = (/** @type {ListReport} */ { problems, refused, faults }) => problems.length ? [h('p', 'The list is ambiguous. Correct the file, or choose an option:'), problems.map(problem)]
    : refused > 0 && [h('p', `${many(refused, 'line')} cannot be applied:`), faults.slice(0, FAULTS_SHOWN).map(problem)];
  const read = async () => {
    if (file.files[0].size > FILE_MIB_MAX << 20) throw new Refusal(413, 'too-large', `The file is larger than ${FILE_MIB_MAX} MiB. Split it into smaller files.`);
    const bytes = await file.files[0].arrayBuffer().catch(() => { throw new Refusal(400, 'unreadable', 'The file was changed or moved. Choose it again.'); });
    content = new Blob([bytes], { type: 'application/octet-stream' });
    /** @returns {Promise<ListReport & { preview: import('./types.d.ts').ChangePreview }>} */
    const preview = () => ask('POST', `/lists:preview${pace.value === 'waves' ? query(['waves', JSON.stringify(waves())]) : query()}`, content, UPLOAD_TIMEOUT_MS);
    /** @param {ListReport} read */
    const isRemembered = read => read.columns.length > 0 && remembered(read.columns).some(one => one.options.join('\n') === options.value);
    let report = await preview();
    // Without a column that selects devices, the first preview has no headers to compare.
    for (const choice of options.value.trim() ? [] : remembered(report.columns)) {
      options.value = choice.options.join('\n');
      const tried = await preview().catch(() => null);
      if (tried && isRemembered(tried)) {
        report = tried;
        chosen = choice.options;
        break;
      }
      options.value = '';
    }
    const columns = report.columns.map(({ header, role, property, type }) => [header, role === 'key' ? `selects devices by ${property}` : property ?? role, type]);
    const warnings = report.columns.filter(column => column.typeFrom === 'cells').map(({ property }) =>
      h('p', { class: 'wrong' }, `${property} is a new property, which none of these devices has. Check the column's header.`));
    hasContent = Boolean(report.namesContent);
    found.replaceChildren(h('div', isRemembered(report) && h('p', 'The options are those of the last list with these columns.'), columns.length > 0 && [table('Columns', [['Column'], ['Used as'], ['Type']], columns), warnings, previewParts(report.preview), pace.value === 'waves' && gates.summary(hasContent),
      gates.startLine()], faults(report)));
    skipped = report.refused;
    begin.textContent = skipped ? 'Start without these lines' : 'Start rollout';
    begin.hidden = !report.preview.twins;
  };
  const send = async () => {
    await startChange({ id: id.value, list: true, ...gates.start(), ...pace.value === 'waves' && { waves: waves(), ...rule, ...gates.members(hasContent) } });
    /** @type {ListReport} */
    const report = await ask('PUT', path`/changes/${id.value}/list` + query(), content, UPLOAD_TIMEOUT_MS);
    if (report.problems.length || report.refused > skipped) return found.replaceChildren(h('div', h('p', 'Devices have changed since the preview. Nothing was started.'), faults(report)));
    if (report.refused) await ask('POST', path`/changes/${id.value}/resume`);
    remember(report.columns, options.value);
    location.hash = to('change', id.value);
  };
  const submit = async (/** @type {any} */ event) => {
    event.preventDefault();
    back();
    previewButton.disabled = true;
    found.textContent = 'Reading…';
    try {
      await (event.submitter === begin ? send : read)();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      back();
      setText(wrong, refusal.message);
    } finally {
      previewButton.disabled = false;
    }
    // The button that had the focus is hidden now.
    if (document.activeElement === document.body) previewButton.focus();
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit, oninput: back },
    h('label', { for: 'list' }, 'File (CSV or xlsx)'), file, h('label', { for: 'list-id' }, 'Name'), id, h('label', { for: 'list-pace' }, 'Rollout'), pace,
    h('label', { for: 'list-pilot' }, 'Id of the pilot store'), pilot, gates.fields,
    h('label', { for: 'list-options' }, 'Options, one per line'), options, wrong, found, h('div', { class: 'buttons' }, previewButton, begin),
    h('p', { id: 'columns', class: 'soft' }, 'Select devices with an ', h('code', 'id'), ' column, or with ', h('code', 'site'), ' and tag columns such as ', h('code', 'tags.sku'), '. Other columns, such as ', h('code', 'price'), ', set desired properties.'));
}
