// A store's report for an inspector, made to be printed. Its times are the store's, as the node has written them.
import { endingNote } from './alarms.js';
import { saveCsv } from './csv.js';
import { get, path } from './node.js';
import { h, link, many, notice, say, stacking, table, to } from './parts.js';

/** @typedef {import('./types.d.ts').Report} Report @typedef {import('./types.d.ts').ReportDevice} Device @typedef {import('./types.d.ts').Child} Child */
/** @typedef {{ from: string, until?: string | null, what: Child, done?: Child }} Entry */

/** @type {Record<string, string>} */
const CAUSES = { outage: 'outage', fault: 'device or sensor fault', expiry: 'no longer kept', restore: 'lost in a restore', excluded: 'not in the series', closed: 'store closed', unknown: 'cause unknown' };
const dayName = new Intl.DateTimeFormat('en-GB', { day: 'numeric', month: 'short', timeZone: 'UTC' });
const number = new Intl.NumberFormat('en', { maximumFractionDigits: 2 });

/** @param {string} time */
const local = time => time.slice(0, 16).replace('T', ' ');
/** @param {string} site @param {string} series @param {URLSearchParams} query */
const address = (site, series, query) => path`/sites/${site}/reports/${series}?from=${query.get('from') ?? ''}&to=${query.get('to') ?? ''}&gap=${query.get('gap') ?? ''}`;

/** @type {import('./types.d.ts').Screen<{ names: string[], report?: Report }>} */
export const report = {
  every: () => 600_000,
  async load({ id, query }) {
    const names = (await get(path`/sites/${id}/reports`)).items, series = query.get('series') ?? names[0];
    return { names, report: series && await get(address(id, series, query)) };
  },
  draw({ id, query, data: { names, report } }) {
    if (!report) return [h('h1', 'No report yet'), notice('What is missing', 'A report needs a series with keep, which an operator creates under Rules.')];
    const { series, days, devices } = report, [first, last] = [days[0], days[days.length - 1]];
    const onsubmit = (/** @type {any} */ event) => {
      event.preventDefault();
      location.hash = `${to('report', id)}?${new URLSearchParams(/** @type {any} */ (new FormData(event.target)))}`;
    };
    const download = () => get(`${address(id, series, query)}&format=csv`).then(text => saveCsv(`${id}-${series}-${first}-${last}.csv`, [text]), refusal => say(refusal.message));
    const mutes = (/** @type {(string | null)[]} */ ids) => report.mutes.filter(mute => ids.includes(mute.deviceId))
      .map(({ from, until, by, reason }) => ({ from, until, what: 'Notifications muted', done: [by, ': ', reason] }));
    const removals = [...report.removals ?? [], ...report.adjustments ?? []].map(({ deviceId, at, by, text }) => ({ from: at, what: [deviceId, ': ', text], done: by }));
    const restores = (report.restores ?? []).map(({ from, until }) => ({ from, until, what: 'A backup was restored: readings, alarms and notes may be missing' }));
    const closures = (report.closures ?? []).map(({ state, from, until, off, by }) => ({ from, until, what: [state === 'planned' ? 'Not open yet' : 'Closed', off && ['; notifications muted for ', off]], done: by }));
    const ofStore = [...restores, ...closures, ...alarmEntries(report, first), ...mutes([null]), ...removals];
    return [
      h('h1', 'Record of ', series, ' in ', link(to('store', id), report.title || id)),
      h('p', { class: 'lead' }, `${first} to ${local(report.until)}, time zone ${report.timeZone}, ${many(devices.length, 'device')}. `,
        'Each day shows its minimum and maximum. ! marks a day with an alarm, * a gap in the readings, and ≈ a value that may be from another day.'),
      h('form', { class: 'period', 'data-own': '', onsubmit },
        h('label', 'Series', h('select', { name: 'series' }, names.map(name => h('option', { selected: name === series }, name)))),
        h('label', 'From', h('input', { name: 'from', type: 'date', value: first })), h('label', 'To', h('input', { name: 'to', type: 'date', value: last })),
        h('button', 'Show'), h('button', { type: 'button', onclick: download }, 'Download CSV'), h('button', { type: 'button', class: 'main', onclick: () => print() }, 'Print')),
      ofStore.length > 0 && h('section', { class: 'record' }, h('h2', 'The whole store'), entries(ofStore)),
      devices.map(device => h('section', { class: 'record' }, h('h2', device.title ? [device.title, ' ', h('small', device.deviceId)] : device.deviceId), calendar(device, days),
        entries([...alarmEntries(device, first), ...otherEntries(device), ...mutes([device, ...device.swaps].map(one => one.deviceId))]))),
    ];
  },
};

/** @param {Device} device @param {string[]} days */
function calendar({ days: ranges, alarms, gaps, approximate, installedAt }, days) {
  const touches = (/** @type {string} */ day, /** @type {string} */ from, /** @type {string} */ until) => from.slice(0, 10) <= day && `${day}T00:00:00` < until.slice(0, 19);
  return h('ol', { class: 'days' }, days.map((day, at) => {
    if (installedAt && day < installedAt.slice(0, 10) && !ranges[at]) return null;
    const hasAlarm = alarms.some(({ openedAt, cleared }) => touches(day, openedAt, cleared?.at ?? '9999')), hasGap = gaps.some(({ from, until }) => touches(day, from, until));
    return h('li', { class: hasAlarm ? 'alarmed' : null }, h('small', dayName.format(new Date(day)), hasAlarm && ' !', hasGap && ' *', approximate?.includes(day) && ' ≈'), ranges[at]?.map(value => number.format(value)).join(' to ') ?? 'none');
  }));
}

/** @param {Pick<Device, 'alarms' | 'dropped'>} owner @param {string} first @returns {Entry[]} */
const alarmEntries = ({ alarms, dropped }, first) => [
  ...dropped ? [{ from: first, what: `${many(dropped, 'older entry', 'older entries')} did not fit the record` }] : [],
  ...alarms.map(({ name, severity, openedAt, acknowledged, cleared, ending, notes }) => ({
    from: openedAt, until: cleared?.at ?? 'still open', what: [h('strong', 'Alarm: ', name, ` (${severity})`), endingNote({ cleared, ending })],
    done: (notes.length ? notes : acknowledged ? [{ ...acknowledged, text: '' }] : []).map(({ at, by, text }) => h('div', `${local(at)} `, by, text ? [': ', text] : at === cleared?.at ? ' cleared it' : ' acknowledged')),
  })),
];

/** @param {Device} device @returns {Entry[]} */
const otherEntries = ({ gaps, swaps, leftAt, installedAt, formerTitles = [], limits = [] }) => [
  ...limits.map(({ from, until, min, max }) => ({ from, until, what: `Limit: ${[min !== null && `at least ${min}`, max !== null && `at most ${max}`].filter(Boolean).join(', ')}` })),
  ...installedAt ? [{ from: installedAt, what: 'Start of the record' }] : [],
  ...formerTitles.map(({ title, until }) => ({ from: until, what: ['Renamed from ', title] })),
  ...gaps.map(({ from, until, cause }) => ({ from, until, what: `No readings: ${CAUSES[cause] ?? cause}` })),
  ...swaps.map(({ at, deviceId }) => ({ from: at, what: ['Replaced device ', deviceId] })),
  ...leftAt ? [{ from: leftAt, what: 'Deleted, or moved to another place' }] : [],
];

/** @param {Entry[]} list */
const entries = list => list.length ? stacking(table('Events', [['From', 'time'], ['Until', 'time'], ['Event'], ['Action taken']],
  list.sort((a, b) => a.from.localeCompare(b.from)).map(({ from, until, what, done }) => [local(from), until && local(until), what, done])))
  : h('p', { class: 'soft' }, 'No alarms and no gaps.');
