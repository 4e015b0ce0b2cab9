// The form that creates, edits, tests and deletes a definition.
import { definitionFields } from './definition-forms.js';
import { Refusal, ask, editDefinition, get, may, path } from './node.js';
import { confirm, count, enable, folded, h, link, many, say, setText, to } from './parts.js';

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
export const KINDS = {
  rules: { noun: 'rule', example: { where: FRIDGES, when: 'properties.reported.temperature > 8', for: 'PT5M', alarm: { severity: 'critical' } } },
  filters: { noun: 'filter', example: { where: "tags.kind = 'label'", desired: { properties: { price: { type: 'number', minimum: 0 } } } } },
  series: { noun: 'series', example: { where: FRIDGES, path: 'properties.reported.temperature', step: 'PT5M', keep: 'P365D', decimals: 1 } },
  sinks: { noun: 'sink', example: { format: 'webhook', url: 'https://ops.example/hook' } },
  templates: { noun: 'template', example: { where: FRIDGES, title: 'Fridges', properties: { temperature: { title: 'Temperature', unit: '°C', min: 2, max: 8, list: true, watch: true } } } },
  behaviours: { noun: 'behaviour', example: { where: FRIDGES, code: 'function turn(input) {}' } },
  roles: { noun: 'role', example: { scope: 'steer', members: ['{site}@chain.example'] } },
  policies: { noun: 'policy', example: { severity: ['critical'], steps: [{ to: { role: 'store-manager' } }, { after: 'PT15M', to: { role: 'area-manager' } }], fallback: { address: 'ops@chain.example' } } },
  'sign-in': { noun: 'sign-in', example: { consoleUrl: new URL('.', location.href).href, issuer: 'https://login.chain.example', clientId: 'twinmesh', clientSecret: '' } },
};

/** The cluster has one sign-in, whose address has no name. @param {string} collection @param {string} name */
const addressOf = (collection, name) => collection === 'sign-in' ? '/sign-in' : path`/${collection}/${name}`;
/** @param {string} collection @returns {Promise<Definition[]>} */
export const loadAll = collection => get(`/${collection}`).then(found => found.items ?? [found], refusal => refusal.code === 'definition-not-found' ? [] : Promise.reject(refusal));

/** The members that a definition was put with. @param {Definition} definition */
export const members = ({ name, revision, cells, endpoint, paused, warnings, previous, ...rest }) =>
  Object.fromEntries(Object.entries(rest).sort(([a], [b]) => FIRST_MEMBERS.indexOf(b) - FIRST_MEMBERS.indexOf(a)));

/** The buttons that act on a stored definition. @param {string} collection @param {Definition} definition @param {() => void} reload */
function actions(collection, { name, paused, revision }, reload) {
  const { noun } = KINDS[collection];
  /** @param {string} verb @param {() => Promise<string>} request Returns the message. */
  const run = (verb, request) => async () => {
    say(await request().catch(refusal => `Could not ${verb} ${name}: ${refusal.message}`));
    reload();
  };

  const test = run('test', () => ask('POST', path`/sinks/${name}/test`, undefined, TEST_TIMEOUT_MS)
    .then(({ error }) => error ? `The test message was not delivered: ${error}` : 'The receiver accepted the test message.'));
  const resume = run('resume', () => ask('POST', path`/sinks/${name}/resume`).then(() => `Resumed sink ${name}.`));
  const remove = () => {
    const effect = ['roles', 'policies', 'sign-in'].includes(collection) ? 'This takes effect at once.' : 'This also deletes its alarms, data points, state or queued items.';
    confirm(`Delete ${noun} ${name}?`, [effect], `Delete ${noun}`, run('delete', () => editDefinition('DELETE', addressOf(collection, name), revision).then(() => `Deleted ${noun} ${name}.`)));
  };

  return [collection === 'sinks' && h('button', { type: 'button', onclick: test }, 'Test'), paused && h('button', { type: 'button', onclick: resume }, 'Resume'),
    h('button', { type: 'button', class: 'danger', onclick: remove }, 'Delete')];
}

/** Says what a rule would do now. @param {any} test @returns {Child[]} */
const testResult = ({ matches, holdsNow, unknown, examples, conflicts, notEditable, withoutAgent }) => [
  `The rule selects ${many(matches, 'device')}. Its condition is currently true for ${count(holdsNow)}`,
  examples.map((/** @type {string} */ id, /** @type {number} */ at) => [at ? ', ' : ': ', link(to('device', id), id)]), '. ',
  unknown > 0 && `On ${many(unknown, 'device')}, the condition cannot be evaluated: a value is missing or has a different type. `, conflicts.length > 0 && `These rules write the same properties: ${conflicts.join(', ')}. `,
  notEditable && `Not editable in the store: ${notEditable.join(', ')}. `,
  withoutAgent && `The rule will not run for devices that twin-agent does not serve, such as ${withoutAgent.join(', ')}.`];

/** @param {string} collection @param {Definition | undefined} edited @param {() => void} reload @param {boolean} [hasOthers] */
export function editor(collection, edited, reload, hasOthers) {
  // The example would override the watches that the fridges already have.
  const { noun } = KINDS[collection], example = { ...KINDS[collection].example, ...collection === 'templates' && hasOthers && { where: undefined, title: undefined } };
  const fixedName = collection === 'sign-in' ? 'default' : edited?.name;
  const name = h('input', { id: 'name', required: true, value: fixedName, maxlength: 64, pattern: '[A-Za-z0-9._\\-]+', spellcheck: 'false', autocomplete: 'off', title: 'Letters, digits, dots, dashes and underscores' });
  const text = h('textarea', { id: 'definition', rows: 14, required: true, spellcheck: 'false', 'aria-describedby': 'definition-wrong' }, JSON.stringify(edited ? members(edited) : example, null, 2));
  const wrong = h('p', { id: 'definition-wrong', class: 'wrong', role: 'alert' }), result = h('p', { id: 'result', role: 'status' });
  const test = h('button', 'Test'), save = h('button', { class: 'main' }, 'Save');

  let counting = 0;
  const fields = definitionFields(collection, JSON.parse(text.value), !edited, definition => {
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
  const json = h('label', { class: 'full' }, 'Definition (JSON)', text);

  /** The definition that this form may replace. */
  let own = edited;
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
      result.textContent = 'Checking devices…';
      const saved = await editDefinition('PUT', address, own?.name === name.value ? own?.revision : undefined, body).finally(() => result.textContent = '');
      const { secret, readings, send, format, warnings = [] } = own = saved;
      fields?.saved();
      const omitsAlarms = readings?.length > 0 && !send && format !== 'influx';
      result.append(h('span', `Saved ${noun} ${name.value}.`, omitsAlarms && ' It sends no alarms, because it has readings: add "send": ["alarm"] for both.',
        secret && [' Its signing secret is shown only once: ', h('code', secret)], warnings.map((/** @type {string} */ text) => [' ', h('mark', text)])));
      reload();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      const conflict = own?.name === name.value ? `Somebody has changed this ${noun} since you opened it. Copy your edit, and reload the page.`
        : `A ${noun} named ${name.value} already exists. Select it in the list to edit it.`;
      setText(wrong, refusal.status === 412 ? conflict : refusal.message);
    } finally {
      [test, save].forEach(enable);
    }
  };

  return h('form', { 'data-own': '', 'aria-label': `${edited ? 'Edit' : 'New'} ${noun}`, onsubmit: submit }, !fixedName && h('label', 'Name', name),
    fields ? [fields, folded('json', 'Edit as JSON', json)] : json, wrong, result,
    edited?.endpoint && h('p', { class: 'soft' }, collection === 'sinks' ? 'Omit the URL to keep the current one.' : 'Omit clientSecret to keep the current secret.'),
    h('div', { class: 'buttons' }, save, collection === 'rules' && test, edited && actions(collection, edited, reload)));
}
