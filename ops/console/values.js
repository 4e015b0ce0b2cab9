// A device's values as people read them, with the titles and units that its templates give them.
import { isOnline, unknownValue } from './availability.js';
import { valueOf } from './columns.js';
import { ask, may, path } from './node.js';
import { age, dialog, h, mark } from './parts.js';
import { plain } from './progress.js';

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').PropertyDescription} Description */

/** Tiles of a device that no template describes. */
const UNDESCRIBED_MAX = 8;

/** @param {unknown} value @param {Description} [description] */
export function formatted(value, { decimals, unit, labels = {} } = {}) {
  if (Object.hasOwn(labels, String(value))) return labels[String(value)];
  if (typeof value !== 'number') return typeof value === 'string' ? value : JSON.stringify(value);
  const number = value.toLocaleString('en', { minimumFractionDigits: decimals, maximumFractionDigits: decimals ?? 6 });
  return unit ? `${number}\u00a0${unit}` : number;
}

/** @param {Twin} twin @param {string} [tag] */
function ownLimit({ tags }, tag) {
  const limit = tag && tags[tag];
  return typeof limit === 'number' ? limit : undefined;
}

/** A device's own limits of a property, each with the button that changes it. @param {Twin} twin @param {Description} description @param {() => void} reload */
const limitLines = (twin, description, reload) => [['Lower limit', description.minTag], ['Upper limit', description.maxTag]].map(([label = '', tag]) => {
  if (!tag) return null;
  const limit = ownLimit(twin, tag), [min, max] = description.limitRange ?? [];
  const onclick = () => {
    const field = h('input', { type: 'number', step: 'any', required: true, value: limit, min, max });
    dialog('Change this device’s limit', [[min === undefined ? label : `${label}, from ${min} to ${max}`, field]], 'Save',
      () => ask('PATCH', path`/twins/${twin.deviceId}`, { tags: { [tag]: Number(field.value) } }).then(reload));
  };
  return h('small', `${label}: ${limit === undefined ? 'none' : formatted(limit, description)} `,
    may(min === undefined ? 'operate' : 'steer', twin.site) && h('button', { onclick, 'aria-label': `Change the ${label.toLowerCase()}` }, 'Change'));
});

/** A property's reported value. A desired one that the device has not reported says so. @param {Twin} twin @param {string} name @param {Description} description */
export function shownValue(twin, name, description) {
  const value = valueOf(twin, `reported.${name}`), wanted = valueOf(twin, `desired.${name}`);
  const min = ownLimit(twin, description.minTag) ?? description.min ?? -Infinity, max = ownLimit(twin, description.maxTag) ?? description.max ?? Infinity;
  const outside = typeof value === 'number' && (value > max ? 'too high' : value < min && 'too low');
  return [
    unknownValue(twin, `/${name.replaceAll('.', '/')}`) ?? (value === undefined ? h('span', { class: 'soft' }, '–')
      : h('span', { class: outside ? 'outside' : isOnline(twin) ? null : 'soft' }, formatted(value, description))),
    outside && h('small', outside),
    wanted !== undefined && JSON.stringify(wanted) !== JSON.stringify(value) && h('small', 'should be ', formatted(wanted, description)),
  ];
}

/** How old a device's values are. @param {Twin} twin @param {number} now */
export const freshness = (twin, now) => h('span', { class: 'state' }, !isOnline(twin) && mark('dead'),
  h('span', !isOnline(twin) && 'offline, ', twin.lastActivityTime ? age(twin.lastActivityTime, now) : 'never heard'));

/** The tiles with which a device's page begins. @param {Twin} twin @param {Record<string, Description>} described @param {() => void} reload */
export function valueTiles(twin, described, reload) {
  const simple = Object.entries(plain(twin.properties.reported)).filter(([, value]) => typeof value !== 'object').slice(0, UNDESCRIBED_MAX);
  /** @type {[string, Description][]} */
  const all = Object.keys(described).length ? Object.entries(described) : simple.map(([name]) => [name, {}]);
  return all.length > 0 && h('dl', { class: 'tiles' }, all.sort(([, a], [, b]) => Number(b.list ?? 0) - Number(a.list ?? 0))
    .map(([name, description]) => h('div', h('dt', description.title ?? name), h('dd', shownValue(twin, name, description), limitLines(twin, description, reload)))));
}
