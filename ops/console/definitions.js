// The screens for rules (with filters, series, templates and behaviours) and for sinks, and the same for people's definitions.
import { approve, askApproved, effectsOf } from './coverage.js';
import { definitionFields } from './definition-forms.js';
import { Refusal, ask, get, may, path } from './node.js';
import { confirm, count, enable, folded, h, link, many, say, section, setText, stacking, table, to, when } from './parts.js';

/** @typedef {import('./types.d.ts').Definition} Definition */
/** @typedef {import('./types.d.ts').Child} Child */

/** Longer than a sink test or a scan of all twins takes. */
const TEST_TIMEOUT_MS = 70_000;
/** Members that are shown first, in reverse order. */
const FIRST_MEMBERS = ['otherwise', 'desired', 'until', 'for', 'silentFor', 'when', 'where', 'format'];
/** The pause in typing after which a rule's matches are counted. */
const COUNT_AFTER_MS = 600;
const FRIDGES = "tags.kind = 'fridge'";

/** Each collection's singular, and the example that its editor starts with. @type {Record<string, { noun: string, example: object }>} */
const KINDS = {
  rules: { noun: 'rule', example: { where: FRIDGES, when: 'properties.reported.temperature > 8', for: 'PT5M', alarm: { severity: 'critical' } } },
  filters: { noun: 'filter', example: { where: "tags.kind = 'label'", desired: { properties: { price: { type: 'number', minimum: 0 } } } } },
  series: { noun: 'series', example: { where: FRIDGES, path: 'properties.reported.temperature', step: 'PT5M', keep: 'P365D', decimals: 1 } },
  sinks: { noun: 'sink', example: { format: 'webhook', url: 'https://ops.example/hook' } },
  templates: { noun: 'template', example: { id: '{site}-fridge-*', admit: 50, title: 'Fridges', tags: { kind: 'fridge' }, properties: { temperature: { unit: '°C', decimals: 1, list: true } } } },
  behaviours: { noun: 'behaviour', example: { where: FRIDGES, code: 'function turn(input) {}' } },
  roles: { noun: 'role', example: { scope: 'steer', members: ['{site}@chain.example'] } },
  policies: { noun: 'policy', example: { severity: ['critical'], steps: [{ to: { role: 'store-manager' } }, { after: 'PT15M', to: { role: 'area-manager' } }], fallback: { address: 'ops@chain.example' } } },
  'sign-in': { noun: 'sign-in', example: { consoleUrl: new URL('.', location.href).href, issuer: 'https://login.chain.example', clientId: 'twinmesh', clientSecret: '' } },
};

/** The cluster has one sign-in, whose address has no name. @param {string} collection @param {string} name */
const addressOf = (collection, name) => collection === 'sign-in' ? '/sign-in' : path`/${collection}/${name}`;
/** @param {string} collection @returns {Promise<Definition[]>} */
const loadAll = collection => get(`/${collection}`).then(found => found.items ?? [found], refusal => ['definition-not-found', 'route-not-found'].includes(refusal.code) ? [] : Promise.reject(refusal));

/** @param {string[]} collections @param {string} address @param {(all: Definition[]) => string} heading @returns {import('./types.d.ts').Screen<Definition[][]>} */
export const screen = (collections, address, heading) => ({
  every: () => 5_000,
  load: () => Promise.all(collections.map(loadAll)),
  draw({ data, query, again }) {
    const at = Math.max(0, collections.indexOf(query.get('kind') ?? '')), edited = data[at].find(one => one.name === query.get('name'));
    return [h('h1', heading(data[0])), h('div', { class: 'split' },
      h('div', collections.map((collection, index) => listing(collection, data[index], address, again))),
      may('operate') && section(`${edited ? 'Edit' : 'New'} ${KINDS[collections[at]].noun}`, editor(collections[at], edited, again)))];
  },
});

export const rules = screen(['rules', 'filters', 'series', 'templates', 'behaviours'], '#/rules', all => all.length ? many(all.length, 'rule') : 'No rules yet');
export const sinks = screen(['sinks'], '#/sinks', all => {
  const stopped = all.filter(sink => sink.paused || failure(sink)).length;
  const dropping = all.filter(dropped).length;
  return stopped ? `${stopped} of ${many(all.length, 'sink')} not delivering`
    : dropping ? `${dropping} of ${many(all.length, 'sink')} dropped items` : all.length ? many(all.length, 'sink') : 'No sinks yet';
});

/** The members that a definition was put with. @param {Definition} definition */
const members = ({ name, revision, cells, endpoint, paused, warnings, previous, ...rest }) =>
  Object.fromEntries(Object.entries(rest).sort(([a], [b]) => FIRST_MEMBERS.indexOf(b) - FIRST_MEMBERS.indexOf(a)));
/** @param {Definition} sink */
const failure = sink => Object.values(sink.cells).find(cell => cell?.queue?.error)?.queue?.error;

/** Describes a sink's dropped items, if there is a recent one. @param {Definition} sink */
function dropped(sink) {
  const cells = Object.values(sink.cells).flatMap(cell => cell?.queue?.drops ?? []).sort((a, b) => b.lastAt.localeCompare(a.lastAt));
  if (!cells.length) return null;
  const { lastAt, reason } = cells[0], total = cells.reduce((sum, drops) => sum + drops.total, 0);
  return `Dropped ${many(total, 'item')}, last: ${when(lastAt)}${reason ? `: ${reason}` : ''}`;
}

/** @param {Definition} definition @returns {Child} */
function stateOf(definition) {
  const cells = Object.entries(definition.cells), silent = cells.find(([, cell]) => !cell), error = failure(definition);
  const queued = cells.reduce((sum, [, cell]) => sum + (cell?.queue?.items ?? 0), 0);
  const trouble = definition.paused ? `Paused: ${definition.paused}` : error ? `Failing: ${error}` : silent && `Cell ${silent[0]} is not responding`;
  const isApplying = cells.some(([, cell]) => cell && (cell.revision < definition.revision || !cell.queue && cell.sitesToSweep > 0));
  const drops = dropped(definition);
  const undelivered = cells.flatMap(([, cell]) => cell?.undelivered ?? []).filter(({ oldestSeconds }) => oldestSeconds >= 120)
    .map(({ oldest, oldestSeconds }) => `Undelivered for ${many(Math.floor(oldestSeconds / 60), 'minute')}: ${oldest}`);
  return [trouble ? h('mark', trouble) : isApplying ? 'Applying' : 'Active', [drops, ...undelivered, ...definition.warnings ?? []].map(text => text && h('div', h('mark', text))),
    queued > 0 && h('div', { class: 'soft' }, `${count(queued)} queued`)];
}

/** @param {string} collection @param {Definition[]} all @param {string} address @param {() => void} reload */
function listing(collection, all, address, reload) {
  const { noun } = KINDS[collection], title = collection[0].toUpperCase() + collection.slice(1);
  /** @param {string} verb @param {string} name @param {() => Promise<string>} request Returns the message. */
  const run = (verb, name, request) => async () => {
    say(await request().catch(refusal => `Could not ${verb.toLowerCase()} ${name}: ${refusal.message}`));
    reload();
  };
  const buttons = (/** @type {Definition} */ { name, paused }) => {
    const button = (/** @type {string} */ verb, /** @type {() => void} */ onclick) => h('button', { onclick, 'aria-label': `${verb} ${noun} ${name}` }, verb);
    const remove = run('Delete', name, () => askApproved('DELETE', addressOf(collection, name)).then(() => `Deleted ${noun} ${name}.`));
    const test = () => ask('POST', path`/sinks/${name}/test`, undefined, TEST_TIMEOUT_MS)
      .then(({ error }) => error ? `The test message was not delivered: ${error}` : 'The receiver accepted the test message.');
    return h('div', { class: 'buttons' }, collection === 'sinks' && button('Test', run('Test', name, test)),
      paused && button('Resume', run('Resume', name, () => ask('POST', path`/sinks/${name}/resume`).then(() => `Resumed sink ${name}.`))),
      button('Delete', async () => confirm(`Delete ${noun} ${name}?`, [address === '#/people' ? 'This takes effect at once.' : 'This also deletes its alarms, data points, state or queued items.',
        ...(await effectsOf({ effects: { removedDefinitions: [`${collection}/${name}`] } })).warnings], 'Delete', remove)));
  };
  const row = (/** @type {Definition} */ one) => [
    [may('operate') ? link(`${address}?kind=${collection}&name=${one.name}`, one.name) : one.name, one.endpoint && h('small', one.endpoint)],
    Object.entries(members(one)).map(([key, value]) => h('div', h('span', { class: 'soft' }, key, ' '), h('code', brief(key, value)))),
    [stateOf(one), may('operate') && buttons(one)]];
  return section(title, all.length ? stacking(table(title, [['Name', 'name'], ['Definition'], ['State']], all.map(row))) : h('p', { class: 'soft' }, 'None.'),
    may('operate') && h('p', link(`${address}?kind=${collection}`, `New ${noun}`)));
}

/** Says what a rule would do now. @param {any} test @returns {Child[]} */
const testResult = ({ matches, holdsNow, unknown, examples, conflicts, notEditable, withoutAgent }) => [
  `The rule selects ${many(matches, 'device')}. Its condition is currently true for ${count(holdsNow)}`,
  examples.map((/** @type {string} */ id, /** @type {number} */ at) => [at ? ', ' : ': ', link(to('device', id), id)]), '. ',
  unknown > 0 && `On ${many(unknown, 'device')}, the condition cannot be evaluated: a value is missing or has a different type. `, conflicts.length > 0 && `These rules write the same properties: ${conflicts.join(', ')}. `,
  notEditable && `Not editable in the store: ${notEditable.join(', ')}. `,
  withoutAgent && `The rule will not run for devices that twin-agent does not serve, such as ${withoutAgent.join(', ')}.`];

/** @param {string} collection @param {Definition | undefined} edited @param {() => void} reload */
function editor(collection, edited, reload) {
  const { noun, example } = KINDS[collection];
  const fixedName = collection === 'sign-in' ? 'default' : edited?.name;
  const name = h('input', { id: 'name', required: true, readonly: Boolean(fixedName), value: fixedName, maxlength: 64, pattern: '[A-Za-z0-9._\\-]+', spellcheck: 'false', autocomplete: 'off', title: 'Letters, digits, dots, dashes and underscores' });
  const text = h('textarea', { id: 'definition', rows: 14, required: true, spellcheck: 'false', 'aria-describedby': 'definition-wrong' }, JSON.stringify(edited ? members(edited) : example, null, 2));
  const wrong = h('p', { id: 'definition-wrong', class: 'wrong', role: 'alert' }), result = h('p', { id: 'result', role: 'status' });
  const test = h('button', 'Test'), save = h('button', { class: 'main' }, 'Save');
  let counting = 0;
  const fields = definitionFields(collection, JSON.parse(text.value), definition => {
    text.value = JSON.stringify(definition, null, 2);
    clearTimeout(counting);
    const own = counting = setTimeout(async () => {
      if (collection !== 'rules') return;
      const found = await ask('POST', path`/rules/${name.value || 'new'}/test`, definition, TEST_TIMEOUT_MS).then(testResult, refusal => refusal.message);
      if (own === counting) setText(result, found);
    }, COUNT_AFTER_MS);
  });
  // The fields would overwrite what was typed as JSON.
  text.oninput = () => fields?.remove();
  const json = [h('label', { for: 'definition' }, 'Definition (JSON)'), text];
  /** The definition that this form may replace. */
  let own = edited?.name;
  const submit = async (/** @type {any} */ event) => {
    event.preventDefault();
    clearTimeout(counting);
    counting = 0;
    wrong.textContent = result.textContent = '';
    test.disabled = save.disabled = true;
    // Sent as it was typed, so that the node names what is wrong in it.
    const body = new Blob([text.value], { type: 'application/json' }), address = addressOf(collection, name.value);
    try {
      if (event.submitter === test) return result.append(h('span', testResult(await ask('POST', `${address}/test`, body, TEST_TIMEOUT_MS))));
      if (name.value !== own && (await loadAll(collection)).some(one => one.name === name.value)) {
        wrong.textContent = `A ${noun} named ${name.value} already exists. Select it in the list to edit it.`;
        return;
      }
      const draft = new Blob([`{"effects":{},"definitions":[{"kind":"${collection}","name":"${name.value}","definition":`, body, '}]}'], body);
      result.textContent = 'Checking devices…';
      const effects = await approve(`${noun} ${name.value}`, draft);
      result.textContent = '';
      if (!effects) return;
      own = name.value;
      const { secret, readings, send, format, warnings = [] } = await (effects.length ? askApproved : ask)('PUT', address, body);
      const omitsAlarms = readings?.length > 0 && !send && format !== 'influx';
      result.append(h('span', `Saved ${noun} ${name.value}.`, omitsAlarms && ' It sends no alarms, because it has readings: add "send": ["alarm"] for both.',
        secret && [' Its signing secret is shown only once: ', h('code', secret)], [...warnings, ...effects].map((/** @type {string} */ text) => [' ', h('mark', text)])));
      reload();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      setText(wrong, refusal.message);
    } finally {
      [test, save].forEach(enable);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'name' }, 'Name'), name,
    fields ? [fields, folded('json', 'Edit as JSON', json)] : json, wrong, result, h('div', { class: 'buttons' }, collection === 'rules' && test, save),
    edited?.endpoint && h('p', { class: 'soft' }, collection === 'sinks' ? 'Omit url to keep the current URL.' : 'Omit clientSecret to keep the current secret.'));
}

/** A member in a list of definitions. The long texts for people are in the editor. @param {string} key @param {any} value */
const brief = (key, value) => typeof value === 'string' ? value : key === 'translations' ? Object.keys(value).join(', ')
  : JSON.stringify(key === 'alarm' ? { severity: value.severity, title: value.title } : value);
