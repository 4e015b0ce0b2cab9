// A device: its values, desired and reported properties, charts, alarms, reminders and history, and method calls.
import { alarmTestButton } from './alarm-test.js';
import { alarmDetails } from './alarm-words.js';
import { alarmList } from './alarms.js';
import { ageOfValues, connectionText, isOnline, offlineNotice, unknownValue } from './availability.js';
import { head } from './layout.js';
import { isLive } from './live.js';
import { loadMutes, muteButton, muteLines } from './mutes.js';
import { Refusal, ask, get, isLimited, may, path } from './node.js';
import { criticalHeadline } from './open-alarms.js';
import { enable, facts, folded, h, link, notice, say, section, setText, stacking, state, table, technical, to, when } from './parts.js';
import { convergence, keys, plain, properties } from './progress.js';
import { fault } from './rules.js';
import { charts, inPeriod } from './series.js';
import { swapSections } from './swap.js';
import { loadTitles, storeLink } from './trouble.js';
import { isEditable, valueField } from './value-field.js';
import { forTwin, freshness, hasField, valueTiles } from './values.js';
import { descriptionsOf, deviceTitle, loadDevices } from './vocabulary.js';
import { current, t } from './words.js';

const CALL_TIMEOUT_S = 30;

/** @param {unknown} value */
const shown = value => value == null ? h('span', { class: 'soft' }, 'none') : h('code', JSON.stringify(value));

/** What the state of a property means for who waits. @type {Record<string, string>} */
const reasons = {
  pending: 'Waiting for delivery to the gateway.',
  delivered: 'Delivered to the gateway; waiting for the device.',
  rejected: 'The device rejected a value.',
};

/** The items of a list. @param {string} address */
const items = address => get(address).then(list => list.items);

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Device | null>} */
export const device = {
  isTranslated: () => !may('operate'),
  // No event tells that a device was heard with nothing new, or that its gateway went.
  every: () => isLive() ? 10_000 : 2_000,
  stream: ({ id, data }) => data && path`/twins/${id}/events`,
  concerns: ({ kind }) => kind !== 'event',
  async load({ id, data }, heard) {
    const kept = (/** @type {string[]} */ ...kinds) => heard && !['created', ...kinds].some(kind => heard.has(kind)) ? data : null;
    try {
      const [twin, { alarms }, { history }, openAlarms, series, reminders, behaviour, description, clearedAlarms] = await Promise.all([
        get(path`/twins/${id}`), kept('alarm') ?? get(path`/twins/${id}/alarms`), kept('desired', 'tags') ?? get(path`/twins/${id}/history`),
        kept('alarm')?.openAlarms ?? items(path`/alarms?twin=${id}`), items(path`/twins/${id}/series`).then(latest => inPeriod(id, latest)), kept()?.reminders ?? items(path`/twins/${id}/reminders`),
        get(path`/twins/${id}/behaviour`), kept('tags')?.description ?? get(path`/twins/${id}/description`),
        kept('alarm')?.clearedAlarms ?? items(path`/alarms?twin=${id}&state=cleared`), loadTitles(),
      ]);
      await loadDevices([id], twin.site);
      return { twin, alarms, history, openAlarms, series, reminders, behaviour, description, clearedAlarms, mutes: kept()?.mutes ?? await loadMutes(twin.site) };
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 404) return null;
      throw refusal;
    }
  },
  draw(visit) {
    const { id, data } = visit;
    if (!data) {
      return [h('h1', t('Device {device} not found', { device: id })), current.language === 'en' && notice('What you can do', ['Ids are case-sensitive. ', link(`#/ask?search=${encodeURIComponent(id)}`, 'Search for similar devices')],
        'If the device is new, check that its store’s enrolment setting admits it.', may('operate') && h('code', 'twinctl site devices --help'))];
    }
    const { twin } = data, title = deviceTitle(id, twin.tags.title ?? ''), translated = descriptionsOf(id);
    current.site = twin.site;
    const described = Object.fromEntries(Object.entries(data.description.properties).map(([name, own]) =>
      [name, forTwin(twin, name, { ...own, title: translated[name]?.title ?? own.title, labels: translated[name]?.labels ?? own.labels })]));
    const isPlain = !may('operate') && (Object.keys(described).length > 0 || current.language !== 'en'), openAlarms = alarmList(visit, data.openAlarms);
    const buttons = h('div', { class: 'buttons' }, Object.keys(data.description.alarmConditions).length > 0 && alarmTestButton(twin), muteButton(twin.site, id, visit.again));

    return [
      head([title, !isPlain && [title !== id && [' ', h('small', id)], criticalHeadline(data.openAlarms)]],
        isPlain ? [storeLink(twin.site), ' · ', !isOnline(twin) && `${t('offline')}, `, freshness(twin, Date.now())] : syncLine(twin), buttons),
      muteLines(twin.site, id, data.mutes, visit.again),
      h('div', offlineNotice(twin)),
      h('div', valueTiles(twin, described, visit.again, data.openAlarms)),
      h('div', openAlarms && section(t('Open alarms'), openAlarms)),
      h('div', charts({ ...data, description: { ...data.description, properties: described } }, visit.again)),
      technical(isPlain, isPlain && h('p', h('code', id), ' ', syncLine(twin)), actions(visit, twin), details(visit, data)),
    ];
  },
};

/** @param {import('./types.d.ts').Twin} twin */
function syncLine(twin) {
  const open = convergence(twin).filter(one => one.state !== 'applied'), { size } = properties(plain(twin.properties.desired));
  return [open.length ? `${open.length} of ${size} desired ${size === 1 ? 'property' : 'properties'} not applied. ${reasons[open[0].state] ?? ''} ` : size > 0 && 'In sync. ',
    'Store: ', storeLink(twin.site), `. ${connectionText(twin)}`, twin.lastActivityTime ? `, last active ${when(twin.lastActivityTime)}.` : ', no activity yet.'];
}

/** @param {import('./types.d.ts').Visit<any>} visit @param {import('./types.d.ts').Twin} twin */
const actions = (visit, twin) => may('steer', twin.site)
  && folded('actions', 'Actions', h('div', { class: 'even' }, section('Edit desired properties as JSON', editor(visit)), section('Invoke a method', caller(visit))), swapSections(visit));

/** The twin as it is stored. @param {import('./types.d.ts').Visit<any>} visit @param {import('./types.d.ts').Device} data */
function details(visit, data) {
  const { twin, alarms } = data, { deviceId: id, tags } = twin, progress = new Map(convergence(twin).map(one => [one.pointer, one]));
  const desired = properties(plain(twin.properties.desired)), reported = properties(plain(twin.properties.reported));
  const pointers = [...new Set([...desired.keys(), ...reported.keys(), ...Object.keys(twin.availability?.unknown ?? {})])];
  return [
    section('Properties', pointers.length ? stacking(table('Properties', [['Property'], ['Desired'], ['Reported'], ['State']], pointers.map(pointer => {
      const one = progress.get(pointer), value = desired.get(pointer), name = keys(pointer).join('.');
      const differs = reported.has(pointer) && JSON.stringify(value) !== JSON.stringify(reported.get(pointer));
      return [h('code', pointer.slice(1)), may('steer', twin.site) && isEditable(value) && !hasField(twin, name, data.description.properties[name]) ? valueField(id, keys(pointer), value, visit.again) : shown(value),
        unknownValue(twin, pointer) ?? [one && (one.state !== 'applied' || differs) ? h('mark', shown(reported.get(pointer))) : shown(reported.get(pointer)), reported.has(pointer) && ageOfValues(twin)],
        one ? state(one.state, one.reason && `: ${one.reason}`) : h('span', { class: 'soft' }, 'reported only')];
    }))) : h('p', { class: 'soft' }, 'No properties yet.')),
    h('div', { class: 'even' },
      section('Alarm log', alarms.length ? facts(alarms.toReversed().map(alarm => [when(alarm.gateway === 'cluster' ? alarm.raisedAt : alarm.at), alarm.name, alarm.severity === 'info' ? ' ended' : ` opened, ${alarm.severity}`, alarmDetails({ ...twin, name: alarm.name, source: 'device', details: alarm.payload }, {})])) : h('p', { class: 'soft' }, 'None.')),
      data.behaviour.behaviour !== null && section('Behaviour', facts([
        ['Name', data.behaviour.behaviour], ['Successful runs', String(data.behaviour.turns)], ['State', h('code', {}, JSON.stringify(data.behaviour.state))],
        ['Last error', data.behaviour.lastErrorAt ? `${data.behaviour.lastError} (${when(data.behaviour.lastErrorAt)})` : 'None'],
      ])),
      data.reminders.length > 0 && section('Reminders', facts(data.reminders.map(({ name, dueAt, every }) => [name, `due ${when(dueAt)}`, every && `, every ${every.replace(/[PT]/g, '').toLowerCase()}`]))),
      section('Tags', Object.keys(tags).length ? facts([...properties(tags)].filter(([pointer]) => !pointer.startsWith('/lastApplied/')).map(([pointer, value]) => [pointer.slice(1), typeof value === 'string' ? value : JSON.stringify(value)])) : h('p', { class: 'soft' }, 'None.'))),
    historySection(data.history),
  ];
}

/** Sets properties by a merge patch, whose rules are explained in place. @param {import('./types.d.ts').Visit<any>} visit */
function editor({ id, again }) {
  const wrong = h('p', { id: 'patch-wrong', class: 'wrong', role: 'alert' }), save = h('button', { class: 'main' }, 'Apply patch');
  const field = h('textarea', { id: 'patch', rows: 3, spellcheck: 'false', placeholder: '{"price": 2.49}', 'aria-describedby': 'patch-wrong rules' });
  const tell = (/** @type {string} */ text) => {
    setText(wrong, text);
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
      say(`Saved as desired version ${desired.$version ?? version}.`);
      again();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      tell(refusal.message);
    } finally {
      enable(save);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit, oninput: check }, h('label', { for: 'patch' }, 'Merge patch (JSON)'), field, wrong, save,
    h('p', { id: 'rules', class: 'soft' }, 'Include only the properties to change. null removes a property; an array is replaced as a whole.'));
}

/** Calls a method of the device and shows what it answers. @param {import('./types.d.ts').Visit<any>} visit */
function caller({ id }) {
  const method = h('input', { id: 'method', required: true, spellcheck: 'false', autocomplete: 'off' });
  const payload = h('input', { id: 'payload', spellcheck: 'false', autocomplete: 'off', placeholder: '{"times": 3}' });
  const answer = h('p', { id: 'answer', role: 'status' }), call = h('button', 'Invoke');
  const submit = async (/** @type {Event} */ event) => {
    event.preventDefault();
    let given = null;
    try {
      if (payload.value.trim()) given = JSON.parse(payload.value);
    } catch {
      answer.textContent = 'The payload is not valid JSON. Put strings in double quotes, as in "red".';
      return;
    }
    call.disabled = true;
    answer.textContent = 'Waiting for the device…';
    try {
      const { status, payload: said } = await ask('POST', path`/twins/${id}/methods/${method.value.trim()}`, { payload: given, timeoutSeconds: CALL_TIMEOUT_S }, (CALL_TIMEOUT_S + 5) * 1000);
      setText(answer, `The device responded with status ${status}`, said != null && [': ', JSON.stringify(said)]);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      setText(answer, refusal.message);
    } finally {
      enable(call);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit }, h('label', { for: 'method' }, 'Method name'), method,
    h('label', { for: 'payload' }, 'Payload (JSON)'), payload, call, answer);
}

/** @typedef {import('./types.d.ts').HistoryEntry} HistoryEntry */
/** @typedef {import('./types.d.ts').Child} Child */

/** @param {unknown} value */
const isObject = value => value !== null && typeof value === 'object' && !Array.isArray(value);

/** A line for each property that a patch changes. @param {string} at @param {Record<string, any>} patch @param {Record<string, any>} before @returns {Child[]} */
const lines = (at, patch, before) => Object.entries(patch).map(([key, value]) => isObject(value) && isObject(before[key]) ? lines(`${at}/${key}`, value, before[key])
  : h('div', h('code', `${at}/${key}`), ' from ', shown(before[key]), ' to ', shown(value)));

/** @param {string} name @param {import('./types.d.ts').HistoryDiff} [diff] @returns {Child} */
const changed = (name, diff) => diff && [lines(name, diff.patch, diff.before),
  diff.shortened && h('div', { class: 'soft' }, `Further changes to ${name} were too large to record${diff.omitted?.length ? `: ${diff.omitted.join(', ')}` : ''}.`)];

/** @param {HistoryEntry['by']} by @returns {Child} */
function author({ person, token, parent, policy, change, rule, behaviour, template, gateway, client, certificate }) {
  if (template) return `template ${template}`;
  if (gateway) return `${rule ? `rule ${rule}` : behaviour ? `behaviour ${behaviour}` : token ?? 'local program'} via ${gateway}`;
  if (rule) return `rule ${rule}`;
  if (behaviour) return `behaviour ${behaviour}`;
  if (certificate) return `client ${client} with certificate ${certificate.slice(0, 12)}`;
  const who = policy ? `policy ${policy}` : parent ? `${parent} (console)` : person ?? token ?? 'unknown';
  return change ? [who, ', via change ', isLimited() ? change : link(to('change', change), change)] : who;
}

/** The section of a device's screen, the latest change first. @param {HistoryEntry[]} history */
const historySection = history => section('History', history.length
  ? stacking(table('History', [['Time'], ['Changed by'], ['Change']], history.toReversed().map(entry =>
    [when(entry.at), author(entry.by), [changed('desired', entry.desired), changed('tags', entry.tags)]])))
  : h('p', { class: 'soft' }, 'No changes recorded.'));
