// Mutes of a store and its devices.
import { ask, get, may, path } from './node.js';
import { dialog, h, link, say, to, when } from './parts.js';

/** @typedef {import('./types.d.ts').Mute} Mute */

const DURATIONS = [['PT1H', '1 hour'], ['PT4H', '4 hours'], ['P1D', '1 day'], ['P7D', '7 days']];

/** None where the active node's release has no mutes. @param {string} site @returns {Promise<Mute[]>} */
export const loadMutes = site => get(path`/sites/${site}/mutes`).then(list => list.items, refusal => refusal.code === 'route-not-found' ? [] : Promise.reject(refusal));

/** @param {string} site @param {string | null} device */
const mutePath = (site, device) => path`/${device ? 'twins' : 'sites'}/${device ?? site}/mute`;

/** The mutes that concern a device, or else all of a store, and the button that adds one. @param {string} site @param {string | null} device @param {Mute[]} mutes @param {() => void} reload */
export function muting(site, device, mutes, reload) {
  const line = (/** @type {Mute} */ { deviceId, until, by, reason }) => h('p', h('mark', 'Muted'), ' ',
    deviceId ? link(to('device', deviceId), deviceId) : 'The whole store', ` until ${when(until)} by `, by, ': ', reason, ' ',
    may('steer', site) && h('button', { onclick: () => ask('DELETE', mutePath(site, deviceId)).then(reload, refusal => say(refusal.message)) }, 'Unmute'));
  const onclick = () => {
    const duration = h('select', DURATIONS.map(([value, text]) => h('option', { value }, text))), reason = h('input', { required: true, placeholder: 'Cleaning' });
    dialog(`Notify nobody about this ${device ? 'device' : 'store'}`, [['For', duration], ['Reason', reason]], 'Mute',
      () => ask('PUT', mutePath(site, device), { for: duration.value, reason: reason.value }).then(reload));
  };
  return h('div', { class: 'mutes' }, mutes.filter(({ deviceId }) => !device || !deviceId || deviceId === device).map(line),
    may('steer', site) && h('p', h('button', { onclick }, 'Mute notifications')));
}
