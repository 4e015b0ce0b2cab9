// A series as a chart, with limits, alarms and gaps, and as a small line for lists.
import { DAY, h, s, section, setText, when } from './parts.js';
import { formatted } from './values.js';
import { vocabulary } from './vocabulary.js';
import { localTime, t } from './words.js';

/** @typedef {import('./types.d.ts').Series} Series @typedef {{ start: number, min: number, max: number }} Step */
/** @typedef {import('./types.d.ts').PropertyDescription} Description @typedef {import('./types.d.ts').AlarmOccurrence} Alarm */

const WIDTH = 1000, HEIGHT = 100, MARGIN = 4, STEPS_MIN = 24;
const DAY_MS = 86_400_000;
/** As in the record, a shorter time without readings is no gap. A probe that is usually slower gets more, up to a bound. */
const GAP_MS = 30 * 60_000, SLOW_GAP_MS_MAX = 3 * 3_600_000, INTERVALS_MIN = 4;

/** Converts a duration of ISO 8601 to milliseconds. @param {string} text */
export function milliseconds(text) {
  const [days = 0, hours = 0, minutes = 0, seconds = 0] = ['D', 'H', 'M', 'S'].map(unit => Number(text.toUpperCase().match(`(\\d+)${unit}`)?.[1] ?? 0));
  return (((days * 24 + hours) * 60 + minutes) * 60 + seconds) * 1000;
}

/** The property of a series, as templates name it. @param {Series} series */
export const propertyOf = ({ path }) => path.replace('properties.reported.', '');

/**
 * Lays a series out as a band from each step's minimum to its maximum. Gaps stay empty.
 * @param {Series} series @param {number} periodMs The axis spans this time up to now. Zero: it spans the points. @param {number[]} included Further values of the scale.
 */
function layout({ step, points }, periodMs, included) {
  const stepMs = milliseconds(step), steps = points.map(([start, min, max]) => ({ start: Date.parse(start), min, max }));
  const until = periodMs ? Date.now() : steps[steps.length - 1].start + stepMs;
  const from = periodMs ? until - periodMs : Math.min(steps[0].start, until - STEPS_MIN * stepMs);
  const low = Math.min(...included, ...steps.map(one => one.min)), high = Math.max(...included, ...steps.map(one => one.max));
  const x = (/** @type {number} */ time) => Number((Math.min(1, Math.max(0, (time - from) / (until - from))) * WIDTH).toFixed(1));
  const y = (/** @type {number} */ value) => (high > low ? MARGIN + (high - value) / (high - low) * (HEIGHT - 2 * MARGIN) : HEIGHT / 2).toFixed(1);
  const intervals = steps.slice(1).map((one, at) => one.start - steps[at].start).sort((a, b) => a - b);
  const usualMs = intervals.length >= INTERVALS_MIN ? intervals[intervals.length >> 1] : 0, reachMs = Math.max(stepMs + GAP_MS, Math.min(1.5 * usualMs, SLOW_GAP_MS_MAX));
  /** Runs of steps without a gap. @type {Step[][]} */
  const runs = [];
  steps.forEach((one, at) => at && one.start - steps[at - 1].start <= reachMs ? runs[runs.length - 1].push(one) : runs.push([one]));
  const outline = runs.map(run => {
    const edge = (/** @type {'min' | 'max'} */ side) => run.flatMap(one => [`${x(one.start)} ${y(one[side])}`, `${x(one.start + stepMs)} ${y(one[side])}`]);
    return `M${[...edge('max'), ...edge('min').reverse()].join('L')}z`;
  });
  const gaps = runs.map((run, at) => [run[run.length - 1].start + stepMs, runs[at + 1]?.[0].start ?? until - stepMs]).filter(([begin, end]) => end - begin > reachMs - stepMs);
  return { reachMs, steps, from, until, low, high, x, y, gaps, band: s('path', { class: 'band', d: outline.join('') }) };
}

/** @param {Description} description */
const boundsOf = ({ min, max }) => [min, max].flatMap(bound => bound ?? []);

/** The last day of a series, with its limits. @param {Series} series @param {Description} description */
export function sparkline(series, description) {
  const points = series.points.filter(([start]) => Date.parse(start) > Date.now() - DAY_MS);
  if (!points.length) return null;
  const { band, y } = layout({ ...series, points }, DAY_MS, boundsOf(description));
  return s('svg', { class: 'sparkline', viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', 'aria-label': t('Last day') },
    s('path', { class: 'limit', d: boundsOf(description).map(value => `M0 ${y(value)}H${WIDTH}`).join('') }), band);
}

/** An entry of a chart's legend. @param {string} look @param {string} name */
export const key = (look, name) => h('li', h('span', { class: `key ${look}` }), name);

/** The numbers and own limits with which rules compare a series' property. @param {Series} series @param {Record<string, string>} conditions @param {Description} description */
const limitsOf = ({ path }, conditions, { min, max, minTag, maxTag }) => Object.entries(conditions).flatMap(([rule, condition]) =>
  [...condition.matchAll(/([\w.]+)\s*[<>]=?\s*(?:(-?\d+(?:\.\d+)?)|tags\.(\w+)\s*([+-]\s*[\d.]+)?)/g)].filter(([, field]) => field === path)
    .map(([, , value, tag, margin = '']) => ({ rule, value: Number(value ?? (tag === maxTag ? max : tag === minTag ? min : NaN)) + Number(margin.replace(/\s/g, '')) }))
    .filter(({ value }) => !Number.isNaN(value)));

/**
 * @param {Series} series @param {number} periodMs As for `layout`.
 * @param {import('./types.d.ts').TwinDescription} described @param {Alarm[]} alarms
 */
export function chart(series, periodMs, described, alarms) {
  const description = described.properties[propertyOf(series)] ?? {}, title = description.title ?? series.name, { points, approximate } = series;
  if (!points.length) return section(title, h('p', { class: 'soft' }, t('No value was reported in this period.')));
  const [start, , most] = points.reduce((highest, point) => point[2] > highest[2] ? point : highest);
  return section(title, plot(series, periodMs, description, limitsOf(series, described.alarmConditions, description), alarms),
    periodMs > 0 && h('p', { class: 'soft' }, t('Highest: {value}, in the step from {time}.', { value: formatted(most, description), time: when(start) })),
    approximate && h('p', { class: 'soft' }, t('Times from {from} to {until} are approximate: the gateway had no reliable clock.',
      { from: when(approximate[0]), until: when(Date.parse(approximate[approximate.length - 1]) + milliseconds(series.step)) })));
}

/**
 * The picture of a series that has points, and its legend.
 * @param {Series} series @param {number} periodMs @param {Description} description @param {{ rule: string, value: number }[]} limits Those of rules. @param {Alarm[]} alarms
 */
export function plot(series, periodMs, description, limits, alarms) {
  const text = (/** @type {number} */ value) => formatted(Number(value.toPrecision(6)), description);
  const lines = new Map([...limits.map(({ rule, value }) => /** @type {const} */ ([value, vocabulary().alarms[rule]?.title?.replace('{device}', '…') ?? rule])),
    ...boundsOf(description).map(value => /** @type {const} */ ([value, value === description.max ? t('Upper limit') : t('Lower limit')]))]);
  const { reachMs, steps, from, until, low, high, x, y, gaps, band } = layout(series, periodMs, [...lines.keys()]);
  const tick = (/** @type {number} */ time) => until - from > 3 * DAY_MS ? localTime(time, DAY) : when(time);
  const least = Math.min(...steps.map(one => one.min)), most = Math.max(...steps.map(one => one.max));
  const alarmed = alarms.filter(alarm => limits.some(({ rule }) => rule === alarm.name))
    .map(({ openedAt, cleared }) => [Date.parse(openedAt), cleared ? Date.parse(cleared.at) : Infinity]).filter(([, end]) => end > from);
  const spans = (/** @type {string} */ look, /** @type {number[][]} */ all) => s('path', { class: look, d: all.map(([begin, end]) => `M${x(begin) - 2} 0H${x(end)}V${HEIGHT}H${x(begin) - 2}z`).join('') });
  const point = (/** @type {any} */ { currentTarget: svg, clientX, type }) => {
    const { left, width } = svg.getBoundingClientRect(), time = from + (clientX - left) / width * (until - from), isOver = type === 'pointermove';
    const step = steps.findLast(one => one.start <= time && time < one.start + reachMs);
    svg.lastChild.setAttribute('d', isOver ? `M${x(time)} 0V${HEIGHT}` : '');
    setText(svg.parentNode.firstChild, isOver && [when(step?.start ?? time), ': ', !step ? t('No readings') : step.min < step.max ? t('{low} to {high}', { low: text(step.min), high: text(step.max) }) : text(step.min)]);
  };
  return [h('div', { class: 'timeline' },
    h('output', { 'aria-hidden': 'true' }),
    h('div', { class: 'shares', 'aria-hidden': 'true' }, (high > low ? [high, (high + low) / 2, low] : ['', high, '']).map(value => h('span', typeof value === 'number' && text(value)))),
    s('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img', onpointermove: point, onpointerleave: point,
      'aria-label': t('{name} was between {low} and {high} from {from} to {until}', { name: description.title ?? series.name, low: text(least), high: text(most), from: when(from), until: when(until) }) },
    spans('gap', gaps), spans('alarmed', alarmed), s('path', { class: 'rule', d: `M0 ${HEIGHT / 2}H${WIDTH}M250 0V${HEIGHT}M500 0V${HEIGHT}M750 0V${HEIGHT}` }), band,
    s('path', { class: 'limit', d: [...lines.keys()].map(value => `M0 ${y(value)}H${WIDTH}`).join('') }), s('path', { class: 'wave' })),
    h('div', { class: 'times', 'aria-hidden': 'true' }, [0, 1, 2, 3, 4].map(at =>
      h('span', { class: at % 2 ? 'wide' : null }, tick(from + (until - from) * at / 4))))),
  h('ul', { class: 'legend' }, [...lines].map(([value, name]) => key('limit', `${name}: ${text(value)}`)), alarmed.length > 0 && key('alarmed', t('Alarm')), gaps.length > 0 && key('gap', t('No readings')))];
}
