// One alarm: its value, what to do, and the form that acknowledges it. With the code from an e-mail, it needs no sign-in.
import { alarmDetails, alarmNotes, alarmState, alarmTitle, endingNote, openingTime } from './alarm-words.js';
import { act } from './alarms.js';
import { plot } from './chart.js';
import { ageOfOld } from './limits.js';
import { askByLink, get } from './node.js';
import { dialog, enable, folded, h, link, mark, setText, statusName, to, when } from './parts.js';
import { formatted, inUnits, nearestLimit } from './values.js';
import { conventions, current, t } from './words.js';

/** @typedef {import('./types.d.ts').AlarmDescription} Described @typedef {import('./types.d.ts').Visit<Described | null>} Visit */

const PERIOD_MS = 6 * 3_600_000;
/** A trend compares the value with the last step that is this old, and ignores a change below a twentieth of the chart's range. */
const TREND_MS = 10 * 60_000, TREND_SHARE = 0.05;
/** Leaves room for the action within a note's 500 characters. */
const NOTE_CHARS_MAX = 430;

/** The number of responses in each visit. A form stays as it is until its own response is saved. @type {WeakMap<object, number>} */
const responses = new WeakMap();

/** @param {Visit} visit */
const reference = ({ id, query }) => new URLSearchParams([...[...query].filter(([name]) => ['twin', 'name', 'number'].includes(name)), ['site', id], ['language', current.language]]);

/** A link that does not work leads through the sign-in, without its code. @param {Visit} visit @param {string} [note] */
const byLink = (visit, note) => askByLink(reference(visit), visit.query.get('code') ?? '', note).catch(refusal => {
  if (refusal.code !== 'link-expired') throw refusal;
  location.replace(location.hash.replace(/([?&])code=[^&]*/g, '$1expired'));
  return null;
});

/** @type {import('./types.d.ts').Screen<Described | null>} */
export const alarmPage = {
  isTranslated: () => true,
  every: () => 10_000,
  load: visit => visit.query.has('code') ? byLink(visit) : get(`/alarms:describe?${reference(visit)}`).catch(refusal => refusal.status === 404 ? null : Promise.reject(refusal)),
  draw(visit) {
    const { id, query, data } = visit;
    if (!data) return [h('h1', t('This alarm is no longer listed')), h('p', { class: 'lead' }, t('It ended long ago, or its device was replaced, moved or deleted.')),
      h('p', { class: 'choices' }, link(`#/alarms?site=${id}`, t('Show open alarms')), link(to('report', id), t('Record')))];
    conventions.set(current.site = id, data.conventions);
    const { alarm, words, properties, series } = data, title = alarmTitle(alarm, data.deviceTitle || alarm.deviceId, words.title);
    const description = inUnits(properties[words.property ?? ''] ?? {}, id), { mayRespond } = data;
    const isSettled = !data.needsAcknowledgement && (!alarm.cleared || alarm.ending === 'recovered');
    if (!responses.has(visit) || data.needsAcknowledgement && alarm.acknowledged) responses.set(visit, Number(alarm.cleared ? !!alarm.notes : !data.needsAcknowledgement));
    const form = mayRespond && responseForm(visit, data);
    return [h('div', { class: 'narrow' },
      h('p', { class: 'soft' }, data.siteTitle || id, ` · ${statusName(alarm.severity)} · ${openingTime(alarm)}`),
      h('h1', alarm.cleared && `${isSettled ? t('Cleared') : t('Ended')}: `, title),
      data.unwatchedDevices.length > 0 && h('p', h('strong', data.unwatchedDevices.join(', '))),
      h('div', words.property && !alarm.cleared && presentValue(data, description), !!series?.points.length && plot(series, PERIOD_MS, description, [], [])),
      h('p', { class: 'instruction' }, alarm.cleared ? !isSettled && t('This is no all-clear. The cause of the alarm may remain.') : words.instruction),
      h('div', !responses.get(visit) && form),
      h('div', { class: 'reason', role: 'status' }, mark(isSettled && alarm.cleared ? 'healthy' : isSettled ? 'idle' : alarm.severity), h('div', h('strong', alarmState(alarm)), endingNote(alarm), lapseNote(data), alarmNotes(alarm))),
      h('div', { class: 'lead' }, escalation(data), alarmDetails(alarm, properties, words.property)),
      h('div', !!responses.get(visit) && form && folded(`more-${responses.get(visit)}`, t('Add a note'), form)),
      h('p', { class: 'choices' }, alarm.deviceId && link(to('device', alarm.deviceId), t('Open the device')),
        mayRespond && !alarm.cleared && !query.has('code') && h('button', { onclick: () => closeByHand(visit, alarm, title) }, t('Close by hand'))))];
  },
};

/** @param {Described} described @param {import('./types.d.ts').PropertyDescription} description */
function presentValue({ value, heardAt, series }, description) {
  if (typeof value !== 'number') return h('p', { class: 'present' }, value === null ? t('No current reading') : [description.title && `${description.title}: `, h('strong', formatted(value, description))]);
  const points = series?.points ?? [], all = points.flatMap(([, min, max]) => [min, max]), noise = TREND_SHARE * (Math.max(...all) - Math.min(...all));
  const [, low, high] = points.slice(0, -1).findLast(([start]) => Date.parse(start) <= Date.now() - TREND_MS) ?? ['', value, value];
  const trend = points.length > 1 && (value > high + noise ? `↗ ${t('rising')}` : value < low - noise && `↘ ${t('falling')}`);
  return h('p', { class: 'present' }, h('strong', { class: nearestLimit(value, description).margin < 0 && 'outside' }, formatted(value, description)), ' ', ageOfOld(heardAt, Date.now()) || trend);
}

/** @param {Described} described */
const lapseNote = ({ alarm: { acknowledged, cleared }, needsAcknowledgement }) => acknowledged && !cleared && h('p',
  needsAcknowledgement ? t('The alarm is still open. Please acknowledge it again.') : acknowledged.by?.endsWith(' (by link)') && t('If the alarm is still open after an hour, it is sent again.'));

/** Such as "Told: you, 02:48. Next: area manager, 03:03." @param {Described} described */
function escalation({ told, next, needsAcknowledgement }) {
  const contact = (/** @type {import('./types.d.ts').AlarmContact} */ { you, role, at }) => `${you ? t('you') : role?.replaceAll('-', ' ') ?? t('another contact')}, ${when(at)}`;
  return h('p', told.length > 0 && t('Told: {people}.', { people: [...new Set(told.map(contact))].join('; ') }), ' ', needsAcknowledgement && next && t('Next: {people}.', { people: contact(next) }));
}

/** Mail scanners run scripts that submit forms, so only a real tap or key chooses an action. @param {Visit} visit @param {Described} described */
function responseForm(visit, { alarm, words: { actions } }) {
  const note = h('input', { maxlength: NOTE_CHARS_MAX, placeholder: t('Note'), 'aria-label': t('Note') }), wrong = h('p', { class: 'wrong', role: 'alert' });
  const save = h('button', { class: 'main', disabled: true }, responses.get(visit) || alarm.cleared ? t('Save') : t('Confirm acknowledgement'));
  /** @type {string | undefined} */
  let chosen;
  const option = (/** @type {string} */ action) => {
    const onclick = (/** @type {Event} */ event) => {
      if (!event.isTrusted || navigator.userActivation?.isActive === false) return;
      chosen = action;
      note.required = !action;
      save.disabled = false;
    };
    return h('label', h('input', { type: 'radio', name: 'action', onclick }), action || t('Something else'));
  };
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const text = [chosen, note.value.replace(/\s+/g, ' ').trim()].filter(Boolean).join(': ');
    if (chosen === undefined || !text) return;
    save.disabled = true;
    (visit.query.has('code') ? byLink(visit, text) : act(alarm, 'acknowledge', text))
      .then(() => responses.set(visit, Number(responses.get(visit)) + 1), refusal => setText(wrong, refusal.message)).then(visit.again).finally(() => enable(save));
  };
  return h('form', { class: 'response', 'data-own': '', onsubmit }, h('fieldset', h('legend', t('What did you do?')), [...actions, ''].map(option)), note, save, wrong);
}

/** @param {Visit} visit @param {import('./types.d.ts').AlarmOccurrence} alarm @param {string} title */
function closeByHand({ again }, alarm, title) {
  const reason = h('input', { required: true, maxlength: NOTE_CHARS_MAX });
  dialog(title, [[t('Reason'), reason]], t('Close by hand'), () => act(alarm, 'clear', reason.value).then(again));
}
