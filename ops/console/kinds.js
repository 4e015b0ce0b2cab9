// A store's devices of one kind, with their values, and the devices that wait to be accepted.
import { propertyOf, sparkline } from './chart.js';
import { deviceStatus, pager } from './device-list.js';
import { setQuery, switcher } from './layout.js';
import { hasLimit } from './limits.js';
import { Refusal, ask, create, get, may, path } from './node.js';
import { h, link, say, scrolling, section, stacking, table, to } from './parts.js';
import { lastDay } from './series.js';
import { forTwin, freshness, shownValue } from './values.js';
import { deviceTitle, vocabulary } from './vocabulary.js';
import { t } from './words.js';

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').DeviceKind} DeviceKind @typedef {import('./types.d.ts').Visit<any>} Visit */

/** Kinds seldom change, and a series gains a point every few minutes. Each kind and each device's series is a request. */
const KEPT_MS = 60_000;
/** In the address, in place of a template's name. */
const ALL = '*';
/** With fridge-2 before fridge-10. */
const byId = new Intl.Collator('en', { numeric: true });

/** @type {WeakMap<Visit, Map<string, { key: unknown, at: number, value: any }>>} */
const cache = new WeakMap();

/** Loads a value once a minute, or when its key changes. @template T @param {Visit} visit @param {string} name @param {unknown} key @param {() => Promise<T>} load @returns {Promise<T>} */
async function kept(visit, name, key, load) {
  const all = cache.get(visit) ?? new Map(), known = all.get(name);
  if (known && known.key === key && Date.now() - known.at < KEPT_MS) return known.value;

  const value = await load();
  cache.set(visit, all.set(name, { key, at: Date.now(), value }));
  return value;
}

/** The kinds of which the store has devices, those with a limit first. @param {Visit} visit @param {number | undefined} total The store's number of devices. @returns {Promise<DeviceKind[]>} */
export const loadKinds = (visit, total) => kept(visit, 'kinds', total, async () => {
  const kinds = [];
  for (const kind of (await get(path`/sites/${visit.id}/kinds`)).items) {
    const { items: [row] } = await ask('POST', '/query', { query: `SELECT COUNT() AS devices FROM devices WHERE ${kind.condition}` });
    if (row?.devices) kinds.push({ ...kind, isLimited: Object.values(kind.properties).some(one => hasLimit(one) && one.unit?.startsWith('°')) });
  }
  return kinds.sort((a, b) => b.isLimited - a.isLimited);
// The rest of the page does not need a node that is free to run queries.
}).catch(refusal => refusal instanceof Refusal && refusal.status === 429 ? visit.data?.kinds ?? [] : Promise.reject(refusal));

/** The kind that the address asks for; undefined: all devices. @param {DeviceKind[]} kinds @param {URLSearchParams} query */
export const chosenKind = (kinds, query) => ['kind', 'sort', 'after'].some(name => query.has(name)) ? kinds.find(kind => kind.name === query.get('kind')) : kinds[0];

/** Asks for the others only if one of the first devices has a series, since most kinds have none. @param {Visit} visit @param {Twin[]} twins */
export const loadSeries = (visit, twins) => kept(visit, 'series', twins.map(twin => twin.deviceId).join(), async () => {
  const load = (/** @type {Twin[]} */ some) => Promise.all(some.map(async ({ deviceId }) => /** @type {const} */ ([deviceId, await lastDay(deviceId).catch(() => [])])));
  const first = await load(twins.slice(0, 3));
  return new Map(first.some(([, series]) => series.length) ? [...first, ...await load(twins.slice(3))] : []);
});

/** A kind with the texts of the page's language. @param {DeviceKind} kind */
function translated(kind) {
  const texts = vocabulary().templates.find(({ name }) => name === kind.name);
  return { title: texts?.title ?? kind.title, properties: (texts ?? kind).properties };
}

/** @param {Visit} visit @param {DeviceKind[]} kinds @param {DeviceKind | undefined} chosen */
export function kindSwitch(visit, kinds, chosen) {
  const address = (/** @type {string} */ kind) => `${to('store', visit.id)}?${new URLSearchParams({ kind })}`;
  const choose = (/** @type {string} */ href) => {
    setQuery(visit, href.split('?')[1]);
    visit.again();
  };
  /** @type {[string, string, boolean][]} */
  const choices = kinds.map(kind => [address(kind.name), translated(kind).title, kind === chosen]);
  return kinds.length > 0 && switcher(t('Devices'), [...choices, [address(ALL), t('All'), !chosen]], choose);
}

/** @param {Visit} visit @param {import('./types.d.ts').Store} data @param {DeviceKind} kind */
export function kindTable({ query }, data, kind) {
  const { twins: { twins, next }, series, now } = data, { title, properties } = translated(kind);
  const listed = Object.entries(properties).filter(([, description]) => description.list);

  const row = (/** @type {Twin} */ twin) => {
    const charted = series.get(twin.deviceId)?.find(one => properties[propertyOf(one)]?.list);
    return [
      link(to('device', twin.deviceId), deviceTitle(twin.deviceId, twin.tags.title)),
      ...listed.map(([name, description]) => shownValue(twin, name, description)),
      ...series.size ? [charted && sparkline(charted, forTwin(twin, propertyOf(charted), properties[propertyOf(charted)]))] : [],
      deviceStatus(twin, data, properties),
      freshness(twin, now),
    ];
  };
  /** @type {any[]} */
  const columns = [[t('Device')], ...listed.map(([name, description]) => [description.title ?? name, 'n']),
    ...series.size ? [[t('Last day'), 'wide']] : [], [t('Status')], [t('Last heard'), 'n soft wide']];
  return [h('div', { class: 'flush' }, scrolling(table(title, columns, twins.toSorted((a, b) => byId.compare(a.deviceId, b.deviceId)).map(row)))), pager(new URLSearchParams({ ...Object.fromEntries(query), kind: kind.name }), next)];
}

/** @param {string} site @param {import('./types.d.ts').UnknownDevice[]} devices @param {() => void} reload */
export function unknownDevices(site, devices, reload) {
  const accept = (/** @type {string} */ id) => h('button', {
    'aria-label': `${t('Accept')} ${id}`, onclick: () => create(path`/twins/${id}`, { site }).then(() => say(t('Accepted {device}.', { device: id })), refusal => say(refusal.message)).then(reload),
  }, t('Accept'));
  return devices.length > 0 && section(t('Unknown devices'), stacking(table(t('Unknown devices'), [[t('Device')], [t('Gateway')], [t('Reason')], [t('Action')]],
    devices.map(({ deviceId, gateway, reason }) => [deviceId, gateway, reason, may('steer', site) ? accept(deviceId) : t('Ask an operator')]))));
}
