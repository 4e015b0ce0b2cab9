// An alarm in words: its title, values, state and address.
import { badge, h, link, to, when } from './parts.js';
import { keys, properties } from './progress.js';
import { formatted, inUnits } from './values.js';
import { descriptionsOf, deviceTitle, vocabulary } from './vocabulary.js';
import { current, hasText, t } from './words.js';

/** @typedef {import('./types.d.ts').AlarmOccurrence} Alarm @typedef {Pick<Alarm, 'name' | 'source'>} Named */

/** @param {Named} alarm */
const ruleWords = ({ name, source }) => source === 'rule' ? vocabulary().alarms[name] : undefined;

/** The rule's title, or the built-in one. @param {Named} alarm */
export function titlePattern({ name, source }) {
  if (source !== 'system' && (source !== 'device' || name !== 'sensor-fault')) return ruleWords({ name, source })?.title;
  const id = [name, name.startsWith('unwatched-') && 'unwatched', name.endsWith('-offline') && 'outage'].map(one => `alarm.${one}.title`).find(hasText);
  const cause = id === 'alarm.unwatched.title' && hasText(`alarm.${name}.reason`) ? `: ${t(`alarm.${name}.reason`)}` : '';
  return id && t(id, { device: '{device}', part: name.replace(/-offline$/, '') }) + cause;
}

/** Such as "Cake freezer is too warm". @param {Named & { deviceId?: string | null }} alarm @param {string | null} [device] Its title. @param {string | null} [pattern] */
export function alarmTitle(alarm, device = alarm.deviceId && deviceTitle(alarm.deviceId), pattern = titlePattern(alarm)) {
  if (!pattern) return device ? t('{name} on {device}', { name: alarm.name, device }) : alarm.name;
  return pattern.includes('{device}') ? pattern.replace('{device}', () => device ?? t('Store')) : device ? `${device}: ${pattern}` : pattern;
}

/** @param {Alarm} alarm */
export const alarmAddress = ({ site, deviceId, name, number }) => `${to('alarm', site)}?${new URLSearchParams({ twin: deviceId ?? '', name, number: String(number) })}`;

/** An open alarm in a device's row. @param {Alarm} alarm */
export const alarmBadge = alarm => [link(alarmAddress(alarm), badge(alarm.severity)), h('small', titlePattern(alarm)?.replace(/^\{device\}:? ?/, '').replace('{device}', '…') || alarm.name)];

/** @param {string | null} by */
export const personName = by => (by ?? '').replace(/(.*) \(by link\)$/, (_, name) => t('{name} (by link)', { name }));

/** @param {unknown} value @returns {string} */
const readable = value => Array.isArray(value) ? value.map(readable).join(', ') : formatted(value);

/** A line for each of an alarm's details, such as "Temperature was 9.0 °C; the limit is 8.0 °C". @param {Named & Pick<Alarm, 'site' | 'deviceId' | 'details' | 'limits'>} alarm */
export function alarmDetails(alarm, described = descriptionsOf(alarm.deviceId), reading = ruleWords(alarm)?.property) {
  const { details, site } = alarm, limitTags = Object.values(described).flatMap(({ minTag, maxTag }) => [minTag, maxTag]);
  if (details == null) return null;
  if (typeof details !== 'object' || Array.isArray(details)) return h('p', readable(details));
  return [...properties(details)].map(([pointer, value]) => {
    const name = keys(pointer).join('.');
    if (!Object.hasOwn(described, name)) {
      if (name === 'reason' && current.language !== 'en' && hasText(`alarm.${alarm.name}.reason`)) return h('p', t('Reason'), ': ', t(`alarm.${alarm.name}.reason`));
      if (['reason', 'property'].includes(name)) return h('p', name === 'reason' ? t('Reason') : t('Value'), ': ', readable(value));
      return !limitTags.includes(name) && h('p', keys(pointer).join(' ').replace(/(?<=[a-z])[A-Z](?=[a-z])/g, initial => ` ${initial.toLowerCase()}`), ': ', readable(value));
    }
    const description = inUnits(described[name], site, name !== reading), limit = alarm.limits?.[name];
    const words = { name: description.title ?? name, value: formatted(value, description), limit: formatted(limit, description) };
    return h('p', limit !== undefined ? t('{name} was {value}; the limit is {limit}', words) : t('{name} was {value}', words));
  });
}

/** @param {Alarm} alarm */
export const openingTime = ({ approximate, openedAt, site }) => approximate ? t('about {time}', { time: when(openedAt, site) }) : when(openedAt, site);

/** @param {Alarm} alarm */
export const alarmNotes = ({ notes = [], site }) => notes.map(({ at, by, text }) => h('p', h('q', text), ' ', h('small', personName(by), `, ${when(at, site)}`)));

/** @param {Alarm & { isGone?: boolean }} alarm */
export function alarmState({ cleared, ending, acknowledged, site, isGone }) {
  if (!cleared) return isGone ? t('No longer in this list') : acknowledged ? t('Acknowledged by {name}', { name: personName(acknowledged.by) }) : t('Not acknowledged');
  const what = ending === 'recovered' ? t('Cleared') : t('Ended'), time = when(cleared.at, site);
  return cleared.by ? t('{what} {time} by {name}', { what, time, name: cleared.by }) : `${what} ${time}`;
}

/** Explains an end that is no recovery. @param {Pick<Alarm, 'cleared' | 'ending'>} alarm */
export const endingNote = ({ cleared, ending = '' }) => cleared && ending !== 'recovered' && h('div', { class: 'soft' }, {
  manual: t('Closed by hand'), edited: t('Rule or limit edited'), deselected: t('Device no longer checked'), deleted: t('Rule deleted'),
  'device-gone': t('Device replaced, moved or deleted'), superseded: t('Replaced by another alarm'), past: t('Reported after the fact'),
  outside: t('Still outside its limit'),
}[ending] ?? t('Reason for the end unknown'));
