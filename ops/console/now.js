// One property with a limit, worst first: in one store, or across all that the person has.
import { alarmAddress, alarmState, alarmTitle } from './alarm-words.js';
import { byUrgency } from './alarms.js';
import { propertyOf, sparkline } from './chart.js';
import { switcher } from './layout.js';
import { limitedProperties, loadReadings, urgency, worstFirst } from './limits.js';
import { loadMutes, muteButton, muteLines } from './mutes.js';
import { get, may, ownStore, path } from './node.js';
import { loadOpenAlarms } from './open-alarms.js';
import { age, folded, h, link, mark, to, when } from './parts.js';
import { lastDay } from './series.js';
import { steady } from './steady.js';
import { isUsed, loadSummary, loadTitles, name, problemText, troubles } from './trouble.js';
import { formatted } from './values.js';
import { loadDevices, loadVocabulary } from './vocabulary.js';
import { current, t } from './words.js';

/** @typedef {import('./types.d.ts').Reading} Reading @typedef {import('./types.d.ts').Now} Now @typedef {import('./types.d.ts').Visit<Now>} Visit */
/** @typedef {import('./types.d.ts').SiteSummary} Site */

/** The devices of one store, or the stores, on a page. */
const PAGE = 25;
/** Devices under one store's name, among all stores. */
const DEVICES_SHOWN_MAX = 6;
/** A longer headline gets a smaller font, so that it does not push the list down. */
const HEADLINE_CHARS_MAX = 44;
const SERIES_KEPT_MS = 60_000;

/** @type {import('./types.d.ts').Screen<Now>} */
export const now = {
  isTranslated: () => !may('operate'),
  // Across stores each refresh scans all twins, so it takes at most a tenth of the time.
  every: data => data?.sites.some(site => !site.twins) ? 2_000 : Math.max(data?.site ? 10_000 : 30_000, 10 * (data?.tookMs ?? 0)),
  async load({ id, query, data }) {
    const site = id || ownStore() || '', begun = Date.now();
    const [vocabulary, summary, alarms, mutes] = await Promise.all([loadVocabulary(site), site ? get(path`/sites:summary?site=${site}`) : loadSummary(),
      loadOpenAlarms(site), site ? loadMutes(site) : [], loadTitles()]);
    const properties = limitedProperties(vocabulary), property = query.get('property') ?? [...properties.keys()][0] ?? '', at = Date.parse(summary.at);
    const { readings, isPartial } = await loadReadings(vocabulary, property, site, at), worst = new Map(alarms.items.toReversed().map(alarm => [alarm.deviceId, alarm]));
    for (const reading of readings) reading.alarm = worst.get(reading.deviceId);
    readings.sort(worstFirst);
    const [alarm] = alarms.items.toSorted(byUrgency), isFresh = data && begun - data.seriesAt < SERIES_KEPT_MS, series = new Map(data?.series);
    const loadSeries = (/** @type {Reading} */ { deviceId }) => lastDay(deviceId).then(all => series.set(deviceId, all.find(one => propertyOf(one) === property)), () => {});
    if (site) await Promise.all([loadDevices([alarm, ...mutes].map(one => one?.deviceId), site), ...isFresh ? [] : pageOf(readings, query).map(loadSeries)]);
    const sites = summary.sites.filter((/** @type {Site} */ one) => site || isUsed(one) && one.problems[0]?.kind !== 'archived');
    return {
      site, sites, at, properties, property, readings, alarm, mutes, series, seriesAt: isFresh ? data.seriesAt : begun, tookMs: Date.now() - begun,
      isPartial: isPartial || Boolean(summary.missingCells?.length), hasAllAlarms: alarms.isComplete,
    };
  },
  draw: visit => [h('div', { class: 'narrow' }, visit.data.site ? oneStore(visit) : allStores(visit))],
};

/** @param {URLSearchParams} query */
const firstRow = query => Math.max(0, parseInt(query.get('after') ?? '') || 0);
/** @template T @param {T[]} rows @param {URLSearchParams} query */
const pageOf = (rows, query) => rows.slice(firstRow(query), firstRow(query) + PAGE);
/** @param {string} site @param {string} property */
const address = (site, property, after = 0) => `${to('now', site)}?${new URLSearchParams({ property, ...after && { after: String(after) } })}`;

/** @param {Visit} visit @param {number} rows */
const pager = ({ id, query, data: { property } }, rows) => h('p', { class: 'choices' },
  firstRow(query) > 0 && link(address(id, property), t('First page')), firstRow(query) + PAGE < rows && link(address(id, property, firstRow(query) + PAGE), t('Next page')));

/** @param {Visit} visit */
const propertyChoice = ({ id, data: { properties, property } }) => properties.size > 1
  && switcher(t('Value'), [...properties].map(([key, title]) => [address(id, key), title, key === property]));

/** Says that all is well only with the evidence of every device. @param {Now} data */
function verdict({ readings, isPartial, hasAllAlarms, sites }) {
  const count = readings.filter(urgency).length, total = readings.length;
  if (count) return t('{count} of {total} need attention', { count, total });
  if (isPartial || !hasAllAlarms || sites.some(site => !site.twins)) return t('Checking…');
  return total ? t('All {count} within limits', { count: total }) : t('No device has a limit');
}

/** A store's problems, one of each kind. @param {Site} site */
const problemsOf = ({ problems }) => problems.filter(({ kind }, at) => kind !== problems[at - 1]?.kind)
  .map(first => ({ ...first, count: problems.reduce((sum, { kind, count }) => sum + (kind === first.kind ? count : 0), 0) }));
/** @param {Site} site */
const statusOf = site => troubles(site)[0]?.status ?? 'healthy';
/** @param {Site} site */
const isTroubled = site => !['healthy', 'closed'].includes(statusOf(site));

/** @param {Visit} visit */
function oneStore(visit) {
  const { data, query, again } = visit, { site, sites: [summary], readings, alarm, mutes, series } = data;
  current.site = site;
  const problems = problemsOf(summary).filter(({ kind, count }) => kind !== 'alarms' || count > 1).map(problemText);
  // An outage comes first, since every other line may be out of date.
  const outage = problemsOf(summary)[0]?.kind === 'offline' && problems.shift(), headline = outage || (alarm ? alarmTitle(alarm) : verdict(data));
  const [oldest] = readings.some(urgency) ? [] : readings.map(one => one.heardAt).sort();
  return [
    h('p', { class: 'soft one-line' }, name(summary)),
    h('div', { class: 'status' }, h('h1', { class: (outage || alarm) && (headline.length > HEADLINE_CHARS_MAX ? 'outside long' : 'outside') }, headline),
      h('div', { class: 'row' }, h('p', alarm ? (outage ? alarmTitle : alarmState)(alarm)
        : problems.length ? link(to('store', site), problems.shift()) : oldest && t('Read {time}', { time: age(oldest, data.at) })),
        alarm && h('a', { class: 'button main', href: alarmAddress(alarm) }, t('Respond')))),
    propertyChoice(visit),
    h('ul', { class: 'lines' }, pageOf(steady(visit, readings, one => one.deviceId), query).map(one => deviceLine(one, series.get(one.deviceId)))),
    h('p', { class: 'soft' }, !readings.length && data.properties.size > 0 && t('No device in this store has this value.')),
    pager(visit, readings.length),
    h('div', problems.map(text => h('p', { class: 'reason' }, mark('warning'), link(to('store', site), text)))),
    muteLines(site, null, mutes, again),
    folded('more', t('More'), h('p', { class: 'choices' }, link(to('store', site), t('All devices')), link(to('report', site), t('Record')), muteButton(site, null, again))),
  ];
}

/** @param {Visit} visit */
function allStores(visit) {
  const { data, query } = visit, stores = new Map(data.sites.map(site => [site.id, { site, readings: /** @type {Reading[]} */ ([]) }]));
  for (const reading of data.readings) stores.get(reading.site)?.readings.push(reading);
  /** A store's own alarm or problem counts like a device's. @param {{ site: Site, readings: Reading[] }} store */
  const rank = ({ site, readings: [worst] }) => Math.max(worst ? urgency(worst) : 0, problemsOf(site).some(one => one.severity === 'critical') ? 3.5 : Number(isTroubled(site)) / 2);
  const sorted = [...stores.values()].filter(store => store.readings.length || rank(store)).sort((a, b) => rank(b) - rank(a) || (a.readings[0]?.margin ?? 0) - (b.readings[0]?.margin ?? 0));
  const rows = pageOf(sorted, query).flatMap(({ site, readings }) => [{ site, readings, deviceId: '' },
    ...readings.filter(urgency).slice(0, DEVICES_SHOWN_MAX).map(one => ({ site, readings: [one], deviceId: one.deviceId }))]);
  const lines = steady(visit, rows, ({ site, deviceId }) => `${site.id}/${deviceId}`).map(({ site, deviceId, readings: [former] }, at, all) => {
    const store = stores.get(site.id);
    if (!deviceId) return store ? storeLine(store.site, store.readings, data.property) : unreachableLine(site, data.property);
    const reading = store?.readings.find(one => one.deviceId === deviceId) ?? { ...former, isGone: true };
    // A device that joins the list while it is in use is not under its store's name.
    return deviceLine(all[at - 1]?.site.id === site.id ? reading : { ...reading, title: `${name(site)}: ${reading.title}` });
  });
  return [
    h('h1', { class: 'one-line' }, verdict(data)),
    h('p', { class: 'lead' }, t('Stores that need attention: {count} of {total}', { count: sorted.filter(rank).length, total: sorted.length })),
    h('p', { class: 'wrong' }, data.isPartial && t('Some stores cannot be reached, and are not listed.')),
    propertyChoice(visit), h('ul', { class: 'lines grouped' }, lines), pager(visit, sorted.length),
  ];
}

/** A store that has left the summary while its row is in use. @param {Site} site @param {string} property */
const unreachableLine = (site, property) => h('li', { class: 'store' }, link(address(site.id, property), mark('idle'),
  h('div', h('strong', name(site)), h('small', { class: 'one-line' }, t('No current reading')))));

/** A healthy store folds to its closest reading. @param {Site} site @param {Reading[]} readings @param {string} property */
function storeLine(site, readings, property) {
  const count = readings.filter(urgency).length, closest = count ? undefined : readings[0], problem = problemsOf(site).find(({ kind }) => !count || kind === 'offline');
  return h('li', { class: 'store' }, link(address(site.id, property), mark(count && !isTroubled(site) ? 'drifting' : statusOf(site)),
    h('div', h('strong', name(site)), h('small', { class: 'one-line' }, problem ? problemText(problem)
      : closest ? `${closest.title} · ${limitText(closest)}` : t('{count} of {total} need attention', { count, total: readings.length }))),
    h('b', closest && !problem && formatted(closest.value, closest.description))));
}

/** @param {Reading} reading */
function limitText({ limit, description, ageText, margin }) {
  const [low, high] = [description.min, description.max].map(bound => bound === undefined ? '' : formatted(bound, description));
  const range = low && high ? t('{low} to {high}', { low, high }) : high ? t('at most {value}', { value: high }) : t('at least {value}', { value: low });
  return [ageText, margin < 0 && limit === description.min && t('too low'), limit === undefined ? t('No limit is set') : range].filter(Boolean).join(' · ');
}

/** @param {Reading & { isGone?: boolean }} reading @param {import('./types.d.ts').Series} [series] */
function deviceLine(reading, series) {
  const { deviceId, site, title, description, alarm, margin, heardAt, isCurrent, isGone } = reading, value = isGone ? undefined : reading.value;
  const missing = isGone ? t('No longer in this list') : heardAt && !isCurrent ? t('No reading since {time}', { time: when(heardAt, site) }) : t('No current reading');
  return h('li', link(alarm ? alarmAddress(alarm) : to('device', deviceId), mark(alarm?.severity ?? ['healthy', 'drifting', 'unwatched'][urgency(reading)]),
    h('div', h('span', title), h('small', { class: 'one-line' }, alarm && `${t('Alarm')} · `, value === undefined ? missing : limitText(reading))),
    h('span', { class: 'reading' }, h('b', { class: margin < 0 && 'outside' }, value === undefined ? '–' : formatted(value, description)), series && sparkline(series, description))));
}
