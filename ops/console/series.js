// A device's series over the period that the user has chosen.
import { chart, milliseconds } from './chart.js';
import { get, path } from './node.js';
import { h } from './parts.js';

/** @typedef {import('./types.d.ts').Series} Series */

const HOUR_MS = 3_600_000, DAY_MS = 24 * HOUR_MS;
/** Each period with the step that fits its chart. A length of zero means the latest points. */
const PERIODS = [
  { name: 'Latest', lengthMs: 0, stepMs: 0 },
  { name: 'Day', lengthMs: DAY_MS, stepMs: HOUR_MS / 12 },
  { name: 'Week', lengthMs: 7 * DAY_MS, stepMs: HOUR_MS / 2 },
  { name: 'Month', lengthMs: 31 * DAY_MS, stepMs: 2 * HOUR_MS },
  { name: 'Year', lengthMs: 365 * DAY_MS, stepMs: DAY_MS },
];
/** The chosen period, which stays from one device to the next. */
let period = PERIODS[0];

/** Reads the chosen period of the series that have `keep`. @param {string} id @param {Series[]} latest */
export const inPeriod = (id, latest) => Promise.all(latest.map(series => {
  if (!period.lengthMs || !series.keep) return series;
  const stepMs = milliseconds(series.step), step = `PT${Math.ceil(period.stepMs / stepMs) * stepMs / 1000}S`;
  return get(path`/twins/${id}/series/${series.name}?from=${new Date(Date.now() - period.lengthMs).toISOString()}&step=${step}`);
}));

/** @param {import('./types.d.ts').Device} device @param {() => void} reload */
export function charts({ series: all, description, openAlarms, clearedAlarms }, reload) {
  const choice = (/** @type {typeof period} */ one) =>
    h('button', { class: one === period ? 'main' : null, 'aria-pressed': String(one === period), onclick: () => { period = one; reload(); } }, one.name);
  return [
    all.some(series => series.keep) && h('p', { class: 'periods', role: 'group', 'aria-label': 'Period of the charts' }, PERIODS.flatMap(one => [choice(one), ' '])),
    all.length > 0 && h('div', { class: 'even' }, all.map(series => chart(series, series.keep ? period.lengthMs : 0, description, [...openAlarms, ...clearedAlarms]))),
  ];
}
