// A list of devices, with columns that the user chooses, sorting, fields for desired values, and a CSV download.
import { alarmMarks } from './alarm-words.js';
import { ageOfValues, isOnline, offlineReason, unknownValue } from './availability.js';
import { columnChooser, shownColumns, titleOf, valueOf } from './columns.js';
import { lapseMark } from './coverage.js';
import { downloadCsv } from './csv.js';
import { loadRows, sortOf } from './device-pages.js';
import { Refusal, may } from './node.js';
import { enable, h, link, many, mark, say, stacking, state, table, to, when } from './parts.js';
import { convergence, keys } from './progress.js';
import { storeLink } from './trouble.js';
import { isEditable, valueField } from './value-field.js';
import { desiredButton, forTwin, formatted, shownValue } from './values.js';
import { descriptionsOf, deviceTitle } from './vocabulary.js';
import { t } from './words.js';

/** @typedef {import('./types.d.ts').Twin} Twin @typedef {import('./types.d.ts').Child} Child */

/** The properties that a device's templates show in lists. @param {Twin} twin */
const listed = ({ deviceId }) => Object.entries(descriptionsOf(deviceId)).filter(([, description]) => description.list);

/** This screen's address with other parameters. @param {URLSearchParams} query */
const addressWith = query => `${location.hash.split('?')[0]}?${query}`;

/**
 * @param {import('./types.d.ts').Visit<any>} visit @param {import('./types.d.ts').Selection} selection @param {import('./types.d.ts').TwinPage} page
 * @param {boolean} showsStore @param {string} empty What to say if there is no device.
 */
export function deviceList({ query, again, data }, selection, page, showsStore, empty) {
  const { twins, next } = page, chosen = shownColumns(twins), sort = sortOf(query);
  // People who do not operate know a device by its title, and need no sync status unless something is amiss.
  const isPlain = !may('operate') && chosen.includes('tags.title') && twins.some(twin => listed(twin).length);
  const columns = [...new Set([isPlain ? 'tags.title' : 'deviceId', ...showsStore ? ['site'] : [], ...chosen])], hasValues = twins.some(twin => listed(twin).length);
  const row = (/** @type {Twin} */ twin) => [
    [link(to('device', twin.deviceId), isPlain ? deviceTitle(twin.deviceId, twin.tags.title) : twin.deviceId), lapseMark(data?.lapses ?? [], twin.deviceId), alarmMarks(data?.alarms?.items ?? [], twin)],
    ...hasValues ? [listed(twin).map(([name, description]) => h('div', { class: 'listed' }, h('span', { class: 'soft' }, description.title ?? name), ' ', shownValue(twin, name, description)))] : [],
    ...columns.slice(1).map(column => cell(twin, column, reload)),
    syncStatus(twin, isPlain) ?? (!isPlain && h('span', { class: 'soft' }, 'in sync')),
  ];
  const reload = () => {
    page.readAt = 0;
    again();
  };
  const heading = (/** @type {string} */ column) => {
    const order = sort?.column !== column ? null : sort.isDescending ? 'descending' : 'ascending';
    const onclick = () => {
      query.set('sort', order === 'ascending' ? `-${column}` : column);
      query.delete('after');
      // Without a navigation, so that the page keeps its position and the focus.
      history.replaceState(null, '', addressWith(query));
      reload();
    };
    return h('button', { class: `sort ${order ?? ''}`, onclick, 'aria-label': `Sort by ${titleOf(column)}${order ? `, now ${order}` : ''}` }, titleOf(column));
  };
  const download = async (/** @type {any} */ { currentTarget: button }) => {
    button.disabled = true;
    say('Preparing the download…');
    try {
      const header = ['deviceId', 'site', ...chosen], rows = await loadRows(selection, query, header);
      downloadCsv('devices.csv', [header, ...rows]);
      say(`Downloaded ${many(rows.length, 'device')}.`);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.message);
    } finally {
      enable(button);
    }
  };
  const pageAddress = (/** @type {string} */ after) => addressWith(new URLSearchParams({ ...Object.fromEntries(query), after }));
  return h('div', { class: 'devices' },
    twins.length ? [
      h('div', { class: 'tools' }, columnChooser(twins, reload), h('button', { onclick: download }, t('Download CSV'))),
      stacking(table(t('Devices'), [heading(columns[0]), ...hasValues ? [t('Value')] : [], ...columns.slice(1).map(heading), t('Sync status')].map(title => [title]), twins.map(row))),
    ] : h('p', { class: 'soft' }, next ? 'No match among the devices checked so far.' : query.get('after') ? 'No more devices.' : empty),
    h('p', { class: 'buttons' }, !!query.get('after') && link(pageAddress(''), t('First page')), next && link(pageAddress(next), t('Next page'))));
}

/** @param {Twin} twin @param {string} column @param {() => void} reload @returns {Child} */
function cell(twin, column, reload) {
  const value = valueOf(twin, column), [section, ...keys] = column.split('.');
  if (column === 'site') return storeLink(twin.site);
  if (column === 'connectionState') return isOnline(twin) ? t('online') : [t('offline'), offlineReason(twin) && h('small', offlineReason(twin))];
  if (column === 'lastActivityTime') return twin.lastActivityTime ? when(twin.lastActivityTime, twin.site) : t('never heard');
  if (value === undefined) return section === 'reported' && unknownValue(twin, `/${keys.join('/')}`);
  const name = keys.join('.'), description = forTwin(twin, name, descriptionsOf(twin.deviceId)[name] ?? {});
  if (section === 'desired' && may('steer', twin.site) && isEditable(value)) {
    // A bare field would store a number that was meant in the unit shown beside it.
    return description.shownUnit && typeof value === 'number' ? [formatted(value, description), ' ', desiredButton(twin, name, description, reload)] : valueField(twin.deviceId, keys, value, reload);
  }
  return [section === 'tags' ? typeof value === 'string' ? value : JSON.stringify(value) : formatted(value, description), section === 'reported' && ageOfValues(twin)];
}

/** The first property that is not applied, a rejected one before others. @param {Twin} twin @param {boolean} isPlain */
function syncStatus(twin, isPlain) {
  const open = convergence(twin).filter(one => one.state !== 'applied'), first = open.find(one => one.state === 'rejected') ?? open[0];
  if (first && isPlain) {
    const property = keys(first.pointer).join('.'), name = descriptionsOf(twin.deviceId)[property]?.title ?? property;
    return h('span', { class: 'state' }, mark(first.state), first.state === 'rejected' ? t('Rejected: {name}', { name }) : t('Not applied yet: {name}', { name }), first.reason && ` (${first.reason})`);
  }
  return first && state(first.state, ': ', first.pointer.slice(1), first.reason && [' (', first.reason, ')'], open.length > 1 && ` and ${open.length - 1} more`);
}
