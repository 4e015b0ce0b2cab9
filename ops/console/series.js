// A device's series over the period that the user has chosen.
import { get, path } from './node.js';
import { h } from './parts.js';
import { chart, milliseconds } from './timeline.js';

/** @typedef {import('./types.d.ts').Series} Series */

const DAY_MS = 86_400_000, POINTS_MAX = 400;
/** @type {[string, number][]} */
const PERIODS = [['Latest', 0], ['Week', 7 * DAY_MS], ['Month', 31 * DAY_MS], ['Year', 365 * DAY_MS]];
/** The chosen period, which stays from one device to the next. Zero: the latest points. */
let periodMs = 0;

/** Reads the chosen period of the series that have `keep`, at a step that fits a chart. @param {string} id @param {Series[]} latest */
export const inPeriod = (id, latest) => Promise.all(latest.map(series => {
  if (!periodMs || !series.keep) return series;
  const stepMs = milliseconds(series.step), step = `PT${Math.ceil(periodMs / POINTS_MAX / stepMs) * stepMs / 1000}S`;
  return get(path`/twins/${id}/series/${series.name}?from=${new Date(Date.now() - periodMs).toISOString()}&step=${step}`);
}));

/** @param {Series[]} all @param {() => void} reload */
export function charts(all, reload) {
  const choice = (/** @type {[string, number]} */ [text, ms]) =>
    h('button', { class: ms === periodMs ? 'main' : null, 'aria-pressed': String(ms === periodMs), onclick: () => { periodMs = ms; reload(); } }, text);
  return [
    all.some(series => series.keep) && h('p', { role: 'group', 'aria-label': 'Period of the charts' }, PERIODS.flatMap(period => [choice(period), ' '])),
    all.length > 0 && h('div', { class: 'even' }, all.map(chart)),
  ];
}
