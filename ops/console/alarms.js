// Open and recently cleared alarms, with acknowledgement.
import { Refusal, ask, get, may, path } from './node.js';
import { dialog, enable, h, link, many, mark, missingNotice, notice, say, section, stacking, table, to, when } from './parts.js';
import { bySeverity, loadMostUrgent } from './open-alarms.js';
import { keys, properties } from './progress.js';
import { loadTitles, storeLink } from './trouble.js';

/** @typedef {import('./types.d.ts').AlarmOccurrence} Alarm */
/** @typedef {{ items: Alarm[], next: string | null, missingCells?: import('./types.d.ts').MissingCell[] }} AlarmPage */
/** @typedef {Map<string, string>} Titles Titles of devices by id; '' for a device without a title. */

const PAGE = '500';
/** This many of the longest ids fit into a query. */
const IDS_PER_QUERY = 50;
const TITLES_TIMEOUT_MS = 2_000;

/** @type {import('./types.d.ts').Screen<AlarmPage & { titles: Titles }>} */
export const alarms = {
  every: () => 5_000,
  async load({ query, data }) {
    const parameters = new URLSearchParams([...query].filter(([name]) => ['state', 'site', 'severity', 'cursor'].includes(name)));
    parameters.set('limit', PAGE);
    parameters.set('partial', 'true');
    const isFirstOpen = parameters.get('state') !== 'cleared' && !parameters.get('cursor');
    const [page] = await Promise.all([isFirstOpen ? loadMostUrgent(parameters) : get(`/alarms?${parameters}`), loadTitles()]);
    return { ...page, titles: await addDeviceTitles(page.items, data?.titles ?? new Map()) };
  },
  draw({ data: { items, next, missingCells, titles }, query, again }) {
    const isCleared = query.get('state') === 'cleared', kind = isCleared ? 'recently cleared alarm' : 'open alarm';
    const address = (/** @type {Record<string, string>} */ changed) => `#/alarms?${new URLSearchParams({ ...Object.fromEntries(query), cursor: '', ...changed })}`;
    const unacknowledged = items.filter(alarm => !alarm.acknowledged).length;
    return [
      h('h1', items.length ? `${many(items.length, kind)}${next || query.get('cursor') ? ' on this page' : ''}` : `No ${kind}s`, missingCells && ' in the available cells'),
      missingNotice(missingCells, 'Alarms of the affected stores are not listed.'),
      h('p', { class: 'lead' }, !isCleared && items.length > 0 && `${unacknowledged} not acknowledged. `,
        isCleared ? link(address({ state: '' }), 'Show open alarms') : link(address({ state: 'cleared' }), 'Show cleared alarms'), ' or ',
        query.get('severity') ? link(address({ severity: '' }), 'all severities') : link(address({ severity: 'critical' }), 'only critical alarms'), '.'),
      items.length ? section(isCleared ? `Latest first${next || query.get('cursor') ? ' on this page' : ''}` : 'Most urgent first', alarmTable(items, again, titles))
        : !next && !missingCells && notice('Where alarms come from', 'Devices raise alarms, and rules open them when a value is out of range or a device is silent.'),
      next && h('p', link(address({ cursor: next }), 'Next page')),
    ];
  },
};

/** Loads the titles that are not known yet. After a failure, ids are shown until the next refresh. @param {Alarm[]} list @param {Titles} titles */
async function addDeviceTitles(list, titles) {
  const ids = [...new Set(list.flatMap(({ deviceId }) => deviceId && !titles.has(deviceId) ? [deviceId] : []))];
  try {
    while (ids.length) {
      const literals = ids.splice(0, IDS_PER_QUERY).map(id => `'${id.replace(/['\\]/g, '\\$&')}'`);
      const query = `SELECT deviceId, tags.title AS title FROM devices WHERE deviceId IN [${literals}]`;
      const { items } = await ask('POST', '/query?partial=true', { query }, TITLES_TIMEOUT_MS);
      for (const { deviceId, title } of items) titles.set(deviceId, typeof title === 'string' ? title : '');
    }
  } catch (refusal) {
    if (!(refusal instanceof Refusal)) throw refusal;
  }
  return titles;
}

/** @param {unknown} value @returns {string} */
const readable = value => typeof value === 'string' ? value : Array.isArray(value) ? value.map(readable).join(', ') : JSON.stringify(value);

/** A line for each of an alarm's details, such as "offline gateways: gw-01, gw-02". @param {unknown} details */
export function alarmDetails(details) {
  if (details == null) return null;
  if (typeof details !== 'object' || Array.isArray(details)) return h('p', readable(details));
  return [...properties(details)].map(([pointer, value]) => {
    const label = keys(pointer).join(' ').replace(/(?<=[a-z])[A-Z](?=[a-z])/g, initial => ` ${initial.toLowerCase()}`);
    return h('p', label, ': ', readable(value));
  });
}

/** @param {Alarm} a @param {Alarm} b */
const byUrgency = (a, b) => a.cleared && b.cleared ? b.cleared.at.localeCompare(a.cleared.at)
  : Number(Boolean(a.acknowledged)) - Number(Boolean(b.acknowledged)) || bySeverity(a, b);

/** A table of alarms with their actions. @param {Alarm[]} list @param {() => void} reload @param {Titles} [titles] Adds a column for the device. */
export function alarmTable(list, reload, titles) {
  const owner = (/** @type {Alarm} */ { deviceId, site }) => {
    const title = deviceId && titles?.get(deviceId);
    return [deviceId ? link(to('device', deviceId), title || deviceId) : 'Store-wide', title && h('small', deviceId), h('div', { class: 'soft' }, storeLink(site))];
  };
  return stacking(table('Alarms', [['Alarm'], ...titles ? [/** @type {[string]} */ (['Device'])] : [], ['Opened'], ['Details'], ['State']], list.toSorted(byUrgency).map(alarm => [
    h('span', { class: 'state' }, mark(alarm.ending === 'recovered' ? 'safe' : alarm.cleared ? 'dead' : 'alarm'), h('span', alarm.name, h('small', alarm.severity))),
    ...titles ? [owner(alarm)] : [],
    `${alarm.approximate ? 'about ' : ''}${when(alarm.openedAt)}`,
    [alarmDetails(alarm.details), alarm.notes?.map(({ at, by, text }) => h('p', h('q', text), ' ', h('small', by, `, ${when(at)}`)))],
    alarm.cleared ? [`${alarm.ending === 'recovered' ? 'Cleared' : 'Ended'} ${when(alarm.cleared.at)}${alarm.cleared.by ? ` by ${alarm.cleared.by}` : ''}`, endingNote(alarm)] : [
      alarm.acknowledged ? h('div', `Acknowledged by ${alarm.acknowledged.by}`) : !may('steer', alarm.site) && 'Open',
      may('steer', alarm.site) && h('div', { class: 'buttons' }, !alarm.acknowledged && action(alarm, 'Acknowledge', reload), noteButton(alarm, reload), action(alarm, 'Clear', reload))],
  ])));
}

/** The address that acts on this occurrence only. @param {Alarm} alarm @param {string} verb */
const actionPath = ({ deviceId, site, name, source, number }, verb) =>
  path`/${deviceId ? 'twins' : 'sites'}/${deviceId ?? site}/alarms/${name}/${verb}?source=${source}&number=${String(number)}`;

/** @param {Alarm} alarm @param {() => void} reload */
function noteButton(alarm, reload) {
  const onclick = () => {
    const note = h('input', { required: true, maxlength: 500, placeholder: 'Stock moved, technician called' });
    dialog(alarm.acknowledged ? 'Add a note' : 'Acknowledge with a note', [['Note', note]], 'Save',
      () => ask('POST', actionPath(alarm, 'acknowledge'), { note: note.value }).then(reload));
  };
  return h('button', { onclick, 'aria-label': `Add a note to ${alarm.name} on ${alarm.deviceId ?? alarm.site}` }, 'Note');
}

/** @param {Alarm} alarm @param {'Acknowledge' | 'Clear'} verb @param {() => void} reload */
function action(alarm, verb, reload) {
  const { deviceId, site, name } = alarm;
  const act = async (/** @type {any} */ { currentTarget: button }) => {
    button.disabled = true;
    try {
      await ask('POST', actionPath(alarm, verb.toLowerCase()));
      say('Alarm ', name, ` on ${deviceId ?? site} ${verb === 'Clear' ? 'cleared' : 'acknowledged'}.`);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.message);
    } finally {
      enable(button);
      reload();
    }
  };
  return h('button', { onclick: act, 'aria-label': `${verb} ${name} on ${deviceId ?? site}` }, verb);
}

/** @type {Record<string, string>} */
const ENDINGS = {
  manual: 'Closed by hand', edited: 'Rule or limit edited', deselected: 'Device no longer checked', deleted: 'Rule deleted',
  'device-gone': 'Device replaced, moved or deleted', superseded: 'Replaced by another alarm', past: 'Reported after the fact',
};

/** Explains an end that is no recovery. @param {Pick<Alarm, 'cleared' | 'ending'>} alarm */
export function endingNote({ cleared, ending = '' }) {
  return cleared && ending !== 'recovered' && h('div', { class: 'soft' }, ENDINGS[ending] ?? 'Reason for the end unknown');
}
