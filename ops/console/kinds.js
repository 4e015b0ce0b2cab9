// A store's devices by kind, with their values, and the devices that wait to be accepted.
import { alarmMarks } from './alarm-words.js';
import { propertyOf, sparkline } from './chart.js';
import { lapseMark } from './coverage.js';
import { Refusal, ask, create, getOr, may, path } from './node.js';
import { asked, h, link, say, section, stacking, table, to } from './parts.js';
import { lastDay } from './series.js';
import { forTwin, freshness, shownValue } from './values.js';
import { deviceTitle, vocabulary } from './vocabulary.js';
import { t } from './words.js';

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').DeviceKind} DeviceKind */

const SHOWN_MAX = 24;
/** A series gains a point every few minutes, and each device's is a request. */
const SERIES_KEPT_MS = 60_000;
const byId = new Intl.Collator('en', { numeric: true });

/** @param {string} site @param {DeviceKind[]} before @returns {Promise<DeviceKind[]>} */
export async function loadKinds(site, before) {
  const kinds = [], seen = new Set();
  for (const kind of (await getOr(path`/sites/${site}/kinds`, { items: [] })).items) {
    const known = before.find(one => one.name === kind.name);
    try {
      const { items, next } = await ask('POST', '/query', { query: `SELECT * FROM devices WHERE ${kind.condition}`, limit: SHOWN_MAX });
      /** @type {Twin[]} */
      const twins = items.filter((/** @type {Twin} */ { deviceId }) => !seen.has(deviceId) && seen.add(deviceId));
      const isFresh = known && Date.now() - known.seriesAt < SERIES_KEPT_MS && known.twins.length === twins.length;
      kinds.push({ ...kind, twins, hasMore: Boolean(next), series: isFresh ? known.series : await loadSeries(twins), seriesAt: isFresh ? known.seriesAt : Date.now() });
    } catch (refusal) {
      // The rest of the page does not need a node that is free to run queries.
      if (!(refusal instanceof Refusal) || ![404, 429].includes(refusal.status)) throw refusal;
      if (known) kinds.push(known);
    }
  }
  return kinds;
}

/** Asks for the others only if the first device has a series, since most kinds have none. @param {Twin[]} twins */
async function loadSeries(twins) {
  const load = async (/** @type {Twin} */ { deviceId }) => /** @type {const} */ ([deviceId, await lastDay(deviceId)]);
  return new Map(twins.length && (await load(twins[0]))[1].length ? await Promise.all(twins.map(load)) : []);
}

/** @param {DeviceKind[]} kinds @param {import('./types.d.ts').AlarmOccurrence[]} alarms @param {import('./coverage.js').Lapse[]} lapses @param {number} now */
export const kindSections = (kinds, alarms, lapses, now) => kinds.filter(kind => kind.twins.length).map(kind => {
  const { condition, twins, hasMore, series } = kind, translated = vocabulary().templates.find(({ name }) => name === kind.name);
  const title = translated?.title ?? kind.title, { properties } = translated ?? kind;
  const listed = Object.entries(properties).filter(([, description]) => description.list);
  const row = (/** @type {Twin} */ twin) => {
    const { deviceId, tags } = twin;
    const charted = series.get(deviceId)?.find(one => properties[propertyOf(one)]?.list);
    return [
      [link(to('device', deviceId), deviceTitle(deviceId, tags.title)), alarmMarks(alarms, twin), lapseMark(lapses, deviceId)],
      ...listed.map(([name, description]) => shownValue(twin, name, description)),
      ...series.size ? [charted && sparkline(charted, forTwin(twin, propertyOf(charted), properties[propertyOf(charted)]))] : [],
      freshness(twin, now),
    ];
  };
  const columns = [t('Device'), ...listed.map(([name, description]) => description.title ?? name), ...series.size ? [t('Last day')] : [], t('Last heard')];
  return section(title, stacking(table(title, columns.map((name, at) => [name, at ? undefined : 'name']), twins.toSorted((a, b) => byId.compare(a.deviceId, b.deviceId)).map(row))),
    hasMore && h('p', link(asked(condition), t('Show all'))));
});

/** @param {string} site @param {import('./types.d.ts').UnknownDevice[]} devices @param {() => void} reload */
export function unknownDevices(site, devices, reload) {
  const accept = (/** @type {string} */ id) => h('button', {
    'aria-label': `Accept ${id}`, onclick: () => create(path`/twins/${id}`, { site }).then(() => say(`Accepted ${id}.`), refusal => say(refusal.message)).then(reload),
  }, 'Accept');
  return devices.length > 0 && section('Unknown devices', stacking(table('Unknown devices', [['Device'], ['Gateway'], ['Not admitted, because'], ['Action']],
    devices.map(({ deviceId, gateway, reason }) => [deviceId, gateway, reason, may('steer', site) ? accept(deviceId) : 'Ask an operator']))));
}
