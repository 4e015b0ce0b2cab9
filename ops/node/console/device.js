// A device: what it should have and what it has, side by side; its charts, alarms and reminders; who changed it; and what can be done with it.
import { alarmTable } from './alarms.js';
import { chart } from './timeline.js';
import { isLive } from './live.js';
import { Refusal, ask, get, may, ownStore, path } from './node.js';
import { enable, facts, h, link, many, notice, say, section, state, table, to, when } from './parts.js';
import { fault } from './rules.js';
import { convergence, plain, properties } from './progress.js';
import { loadTitles, storeLink } from './trouble.js';

const CALL_TIMEOUT_S = 30;

/** @param {unknown} value */
const shown = value => value == null ? h('span', { class: 'soft' }, 'none') : h('code', JSON.stringify(value));

/** What the state of a property means for who waits. @type {Record<string, string>} */
const reasons = {
  pending: 'Its gateway has not received it yet.',
  delivered: 'Its gateway has it, and the device has not answered yet.',
  rejected: 'The device refuses it.',
};

/** The items of a list; none where the active node's release has no such list. @param {string} address */
const items = address => get(address).then(list => list.items, refusal => refusal.code === 'route-not-found' ? [] : Promise.reject(refusal));

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Device | null>} */
export const device = {
  // No event tells that a device was heard with nothing new, or that its gateway went.
  every: () => isLive() ? 10_000 : 2_000,
  stream: ({ id, data }) => data && path`/twins/${id}/events`,
  concerns: ({ kind }) => kind !== 'event',
  async load({ id, data }, heard) {
    const kept = (/** @type {string[]} */ ...kinds) => heard && !['created', ...kinds].some(kind => heard.has(kind)) ? data : null;
    try {
      const [twin, { alarms }, history, openAlarms, series, reminders] = await Promise.all([
        get(path`/twins/${id}`), kept('alarm') ?? get(path`/twins/${id}/alarms`), kept('desired', 'tags')?.history ?? loadHistory(id),
        kept('alarm')?.openAlarms ?? items(path`/alarms?twin=${id}`), items(path`/twins/${id}/series`), kept()?.reminders ?? items(path`/twins/${id}/reminders`), loadTitles(),
      ]);
      return { twin, alarms, history, openAlarms, series, reminders };
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 404) return null;
      throw refusal;
    }
  },
  draw(visit) {
    const { id, data } = visit;
    if (!data) {
      return [h('h1', `No device is called ${id}`), notice('What to do', 'Look at the id again: upper and lower case count.',
        'If the device is new, its store may not admit it yet: see who may have a twin there.', may('operate') && h('code', 'twinctl site devices --help'))];
    }
    const { twin, alarms } = data, progress = new Map(convergence(twin).map(one => [one.pointer, one]));
    const desired = properties(plain(twin.properties.desired)), reported = properties(plain(twin.properties.reported));
    const open = [...progress.values()].filter(one => one.state !== 'applied');
    const pointers = [...new Set([...desired.keys(), ...reported.keys()])];
    const { tags } = twin;
    return [
      h('h1', typeof tags.title === 'string' && tags.title ? [tags.title, ' ', h('small', id)] : id),
      h('p', { class: 'lead' }, open.length ? `${many(open.length, 'property', 'properties')} of ${desired.size} not there yet. ${reasons[open[0].state] ?? ''} `
        : desired.size ? 'It has all that it should have. ' : 'Nothing is desired of it. ',
        'In ', storeLink(twin.site), twin.connectionState === 'Connected' ? '. Connected' : '. Not connected',
        twin.lastActivityTime ? `, last heard ${when(twin.lastActivityTime)}.` : ', and never heard.'),
      data.openAlarms.length > 0 && section('Open alarms', alarmTable(data.openAlarms, visit.again, false)),
      data.series.length > 0 && h('div', { class: 'even' }, data.series.map(chart)),
      section('Should have, and has', pointers.length ? table('Desired and reported', [['Property'], ['Desired'], ['Reported'], ['State']], pointers.map(pointer => {
        const one = progress.get(pointer);
        return [h('code', pointer.slice(1)), shown(desired.get(pointer)), one && one.state !== 'applied' ? h('mark', shown(reported.get(pointer))) : shown(reported.get(pointer)),
          one ? state(one.state, one.reason && `: ${one.reason}`) : h('span', { class: 'soft' }, 'reported only')];
      })) : h('p', { class: 'soft' }, 'Nothing yet.')),
      h('div', { class: 'even' },
        section('Alarm log', alarms.length ? facts(alarms.toReversed().map(alarm => [when(alarm.at), `${alarm.name}, ${alarm.severity}`, alarm.payload != null && h('p', shown(alarm.payload))])) : h('p', { class: 'soft' }, 'None.')),
        data.reminders.length > 0 && section('Reminders', facts(data.reminders.map(({ name, dueAt, every }) => [name, `due ${when(dueAt)}`, every && `, every ${every.replace(/[PT]/g, '').toLowerCase()}`]))),
        section('Tags', Object.keys(tags).length ? facts([...properties(tags)].map(([pointer, value]) => [pointer.slice(1), typeof value === 'string' ? value : JSON.stringify(value)])) : h('p', { class: 'soft' }, 'None.'))),
      may('steer') && h('div', { class: 'even' }, section('Change what it should have', editor(visit)), section('Call a method', caller(visit))),
      data.history && historySection(data.history),
    ];
  },
};

/** Sets properties by a merge patch, whose rules are explained in place. @param {import('./types.d.ts').Visit<any>} visit */
function editor({ id, again }) {
  const wrong = h('p', { id: 'patch-wrong', class: 'wrong', role: 'alert' }), save = h('button', { class: 'main' }, 'Set it');
  const field = h('textarea', { id: 'patch', rows: 3, spellcheck: 'false', placeholder: '{"price": 2.49}', 'aria-describedby': 'patch-wrong rules' });
  const tell = (/** @type {string} */ text) => {
    wrong.textContent = text;
    field.setAttribute('aria-invalid', String(text !== ''));
  };
  const check = () => {
    const text = fault(field.value);
    save.disabled = text !== '';
    tell(field.value.trim() ? text : '');
  };
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    if (fault(field.value)) return check();
    const sent = field.value;
    save.disabled = true;
    tell('');
    try {
      const { version, properties: { desired } } = await ask('PATCH', path`/twins/${id}`, { desired: JSON.parse(sent) });
      if (field.value === sent) field.value = '';
      say(`Set: desired has version ${desired.$version ?? version}. The device gets it when it is heard.`);
      again();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      tell(refusal.message);
    } finally {
      enable(save);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit, oninput: check }, h('label', { for: 'patch' }, 'Only what should change'), field, wrong, save,
    h('p', { id: 'rules', class: 'soft' }, 'null removes a property. A list is replaced as a whole.'));
}

/** Calls a method of the device and shows what it answers. @param {import('./types.d.ts').Visit<any>} visit */
function caller({ id }) {
  const method = h('input', { id: 'method', required: true, spellcheck: 'false', autocomplete: 'off' });
  const payload = h('input', { id: 'payload', spellcheck: 'false', autocomplete: 'off', placeholder: '{"times": 3}' });
  const answer = h('p', { id: 'answer', role: 'status' }), call = h('button', 'Call it');
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    let given = null;
    try {
      if (payload.value.trim()) given = JSON.parse(payload.value);
    } catch {
      answer.textContent = 'What goes with the call is no JSON: a text needs quotes, as in "red".';
      return;
    }
    call.disabled = true;
    answer.textContent = 'Waiting for the device…';
    try {
      const { status, payload: said } = await ask('POST', path`/twins/${id}/methods/${method.value.trim()}`, { payload: given, timeoutSeconds: CALL_TIMEOUT_S }, (CALL_TIMEOUT_S + 5) * 1000);
      answer.textContent = `It answered with status ${status}${said == null ? '' : `: ${JSON.stringify(said)}`}`;
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      answer.textContent = refusal.message;
    } finally {
      enable(call);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'method' }, 'Method'), method,
    h('label', { for: 'payload' }, 'What goes with it, as JSON'), payload, call, answer);
}

/** @typedef {import('./types.d.ts').HistoryEntry} HistoryEntry */
/** @typedef {import('./types.d.ts').Child} Child */

/** Asks for a device's history. Null where the active node is of a release without one. @param {string} id @returns {Promise<HistoryEntry[] | null>} */
async function loadHistory(id) {
  try {
    return (await get(path`/twins/${id}/history`)).history;
  } catch (refusal) {
    if (refusal instanceof Refusal && refusal.status === 404) return null;
    throw refusal;
  }
}

/** @param {unknown} value */
const isObject = value => value !== null && typeof value === 'object' && !Array.isArray(value);

/** A line for each property that a patch changes. @param {string} at @param {Record<string, any>} patch @param {Record<string, any>} before @returns {Child[]} */
const lines = (at, patch, before) => Object.entries(patch).map(([key, value]) => isObject(value) && isObject(before[key]) ? lines(`${at}/${key}`, value, before[key])
  : h('div', h('code', `${at}/${key}`), ' from ', shown(before[key]), ' to ', shown(value)));

/** @param {string} name @param {import('./types.d.ts').HistoryDiff} [diff] @returns {Child} */
const changed = (name, diff) => diff && [lines(name, diff.patch, diff.before),
  diff.shortened && h('div', { class: 'soft' }, `More of ${name}, too large to keep${diff.omitted?.length ? `: ${diff.omitted.join(', ')}` : ''}.`)];

/** @param {HistoryEntry['by']} by @returns {Child} */
function author({ token, parent, policy, change, rule, client, certificate }) {
  if (rule) return `rule ${rule}`;
  if (certificate) return `client ${client} with certificate ${certificate.slice(0, 12)}`;
  const who = policy ? `policy ${policy}` : parent ? `${parent}, in the console` : token ?? 'unknown';
  return change ? [who, ', by the change ', ownStore() ? change : link(to('change', change), change)] : who;
}

/** The section of a device's screen, the latest change first. @param {HistoryEntry[]} history */
const historySection = history => section('Who changed it', history.length
  ? table('History', [['When'], ['Who'], ['What']], history.toReversed().map(entry =>
    [when(entry.at), author(entry.by), [changed('desired', entry.desired), changed('tags', entry.tags)]]))
  : h('p', { class: 'soft' }, 'No change is recorded.'));
