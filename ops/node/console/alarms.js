// Open and recently cleared alarms, with acknowledgement.
import { Refusal, ask, get, may, path } from './node.js';
import { enable, h, link, many, mark, missingNotice, notice, say, scrolling, section, table, to, when } from './parts.js';
import { bySeverity } from './open-alarms.js';
import { loadTitles, storeLink } from './trouble.js';

/** @typedef {import('./types.d.ts').AlarmOccurrence} Alarm */
/** @typedef {{ items: Alarm[], next: string | null, missingCells?: import('./types.d.ts').MissingCell[] }} AlarmPage */

const PAGE = '500';

/** @type {import('./types.d.ts').Screen<AlarmPage>} */
export const alarms = {
  every: () => 5_000,
  async load({ query }) {
    const parameters = new URLSearchParams([...query].filter(([name]) => ['state', 'site', 'severity', 'cursor'].includes(name)));
    parameters.set('limit', PAGE);
    parameters.set('partial', 'true');
    return (await Promise.all([get(`/alarms?${parameters}`), loadTitles()]))[0];
  },
  draw({ data: { items, next, missingCells }, query, again }) {
    const isCleared = query.get('state') === 'cleared', kind = isCleared ? 'recently cleared alarm' : 'open alarm';
    const address = (/** @type {Record<string, string>} */ changed) => `#/alarms?${new URLSearchParams({ ...Object.fromEntries(query), cursor: '', ...changed })}`;
    const unacknowledged = items.filter(alarm => !alarm.acknowledged).length;
    return [
      h('h1', items.length ? `${many(items.length, kind)}${next || query.get('cursor') ? ' on this page' : ''}` : `No ${kind}s`, missingCells && ' in the available cells'),
      missingNotice(missingCells, 'Alarms of the affected stores are not listed.'),
      h('p', { class: 'lead' }, !isCleared && items.length > 0 && `${unacknowledged} not acknowledged. `,
        isCleared ? link(address({ state: '' }), 'Show open alarms') : link(address({ state: 'cleared' }), 'Show cleared alarms'), ' or ',
        query.get('severity') ? link(address({ severity: '' }), 'all severities') : link(address({ severity: 'critical' }), 'only critical alarms'), '.'),
      items.length ? section(isCleared ? 'Latest first' : 'Most urgent first', alarmTable(items, again, true))
        : !next && !missingCells && notice('Where alarms come from', 'Devices raise alarms, and rules open them when a value is out of range or a device is silent.'),
      next && h('p', link(address({ cursor: next }), 'Next page')),
    ];
  },
};

/** @param {Alarm} a @param {Alarm} b */
const byUrgency = (a, b) => a.cleared && b.cleared ? b.cleared.at.localeCompare(a.cleared.at)
  : Number(Boolean(a.acknowledged)) - Number(Boolean(b.acknowledged)) || bySeverity(a, b);

/** A table of alarms with their actions. @param {Alarm[]} list @param {() => void} reload @param {boolean} showsOwner */
export function alarmTable(list, reload, showsOwner) {
  const owner = (/** @type {Alarm} */ { deviceId, site }) => [deviceId ? link(to('device', deviceId), deviceId) : 'Store-wide', h('div', { class: 'soft' }, storeLink(site))];
  return scrolling(table('Alarms', [['Alarm'], ...showsOwner ? [/** @type {[string]} */ (['Device'])] : [], ['Opened'], ['Details', 'wide'], ['State']], list.toSorted(byUrgency).map(alarm => [
    h('span', { class: 'state' }, mark(alarm.cleared ? 'safe' : 'alarm'), h('span', alarm.name, h('small', alarm.severity))),
    ...showsOwner ? [owner(alarm)] : [],
    when(alarm.openedAt),
    alarm.details != null && h('code', JSON.stringify(alarm.details)),
    alarm.cleared ? `Cleared ${when(alarm.cleared.at)}${alarm.cleared.by ? ` by ${alarm.cleared.by}` : ''}` : [
      alarm.acknowledged ? h('div', `Acknowledged by ${alarm.acknowledged.by}`) : !may('steer') && 'Open',
      may('steer') && h('div', { class: 'buttons' }, !alarm.acknowledged && action(alarm, 'Acknowledge', reload), action(alarm, 'Clear', reload))],
  ])));
}

/** A button that acts on this occurrence only. @param {Alarm} alarm @param {'Acknowledge' | 'Clear'} verb @param {() => void} reload */
function action({ deviceId, site, name, source, number }, verb, reload) {
  const act = async (/** @type {any} */ { currentTarget: button }) => {
    button.disabled = true;
    try {
      await ask('POST', path`/${deviceId ? 'twins' : 'sites'}/${deviceId ?? site}/alarms/${name}/${verb.toLowerCase()}?source=${source}&number=${String(number)}`);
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
