// Mutes of a store and its devices.
import { ask, get, may, path } from './node.js';
import { dialog, h, link, say, to, when } from './parts.js';
import { storeTitle } from './trouble.js';
import { deviceTitle } from './vocabulary.js';
import { t } from './words.js';

/** @typedef {import('./types.d.ts').Mute} Mute */

const durations = () => [['PT1H', t('1 hour')], ['PT4H', t('4 hours')], ['P1D', t('1 day')], ['P7D', t('7 days')]];

/** @param {string} site @returns {Promise<Mute[]>} */
export const loadMutes = site => get(path`/sites/${site}/mutes`).then(list => list.items);

/** @param {string} site @param {string | null} device */
const mutePath = (site, device) => path`/${device ? 'twins' : 'sites'}/${device ?? site}/mute`;

/** The mutes that concern a device, or else all of a store. @param {string} site @param {string | null} device @param {Mute[]} mutes @param {() => void} reload */
export function muteLines(site, device, mutes, reload) {
  const line = (/** @type {Mute} */ { deviceId, until, by, reason }) => h('p', h('mark', t('Muted')), ' ',
    deviceId ? link(to('device', deviceId), deviceTitle(deviceId)) : t('The whole store'), ' ', t('until {time} by {name}', { time: when(until, site), name: by }), ': ', reason, ' ',
    may('steer', site) && h('button', { onclick: () => ask('DELETE', mutePath(site, deviceId)).then(reload, refusal => say(refusal.message)) }, t('Unmute')));
  return h('div', { class: 'mutes' }, mutes.filter(({ deviceId }) => !device || !deviceId || deviceId === device).map(line));
}

/** Mutes a device, or else a whole store. @param {string} site @param {string | null} device @param {() => void} reload */
export function muteButton(site, device, reload) {
  const onclick = () => {
    const duration = h('select', durations().map(([value, text]) => h('option', { value }, text))), reason = h('input', { required: true, placeholder: t('Cleaning') });
    dialog(t('Notify nobody about {subject}', { subject: device ? deviceTitle(device) : storeTitle(site) }), [[t('Duration'), duration], [t('Reason'), reason]], t('Mute'),
      () => ask('PUT', mutePath(site, device), { for: duration.value, reason: reason.value }).then(reload));
  };
  return may('steer', site) && h('button', { onclick, title: t('Mute notifications') }, t('Mute'));
}
