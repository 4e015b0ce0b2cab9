// A change of many devices: how far it is, by store and by device; pause, resume, cancel and revert.
import { Refusal, ask, get, may, path } from './node.js';
import { asked, confirm, count, facts, h, link, many, mark, meter, notice, percent, say, section, state, table, to, when } from './parts.js';
import { properties } from './progress.js';
import { timelineSection } from './timeline.js';

const STORES_SHOWN = 12;
const LATE_SHOWN = 12;

/** What each state means for who waits. @type {Record<string, string>} */
export const states = {
  listing: 'Waits for its list', scheduled: 'Begins later', preparing: 'Looks for its devices', running: 'Running', paused: 'Paused', completed: 'Completed', cancelled: 'Cancelled',
};
const isOver = (/** @type {import('./types.d.ts').Change} */ change) => change.state === 'completed' || change.state === 'cancelled';

/** Devices that have it, or something newer; and all that are still there. @param {import('./types.d.ts').ChangeCounts} counts */
const reached = ({ applied, superseded, waiting, pending, delivered, rejected, failed = 0, unknown = 0 }) =>
  ({ done: applied + superseded, all: applied + superseded + waiting + pending + delivered + rejected + failed + unknown });

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Change | null>} */
export const change = {
  every: data => (data && isOver(data) ? 30_000 : 3_000),
  async load({ id }) {
    try {
      return await get(`${path`/changes/${id}`}?by=site`);
    } catch (refusal) {
      if (refusal instanceof Refusal && refusal.status === 404) return null;
      throw refusal;
    }
  },
  draw({ id, data, query, again }) {
    if (!data) return [h('h1', `No change is called ${id}`), notice('What to do', link(to('changes'), 'Look through all changes'))];
    const { counts, sites = [], late = [], waves, method } = data, { done, all } = reached(counts);
    const open = sites.map(one => ({ ...one, ...reached(one.counts) })).filter(one => one.done < one.all).sort((a, b) => b.all - b.done - a.all + a.done);
    const shown = query.has('all') ? open : open.slice(0, STORES_SHOWN);
    const lateTitle = method ? 'Devices that have not carried it out' : 'Devices that wait';
    const heading = !data.begunAt ? data.state === 'scheduled' && data.startAt ? `${id} begins ${when(data.startAt)}` : `${id}: ${states[data.state].toLowerCase()}`
      : all ? `${percent(done, all)} of ${many(all, 'device')} ${all === 1 ? 'has' : 'have'} ${method ? `carried out ${method.name}` : 'it'}` : 'No device is left of it';
    return [
      h('h1', heading, data.begunAt && open.length > 0 && `; ${many(open.length, 'store')} not done`),
      h('div', { class: 'row' }, h('p', { class: 'lead' }, h('strong', states[data.state]), ` · ${id} by ${data.by}`, waves.length > 1 && ` · wave ${Math.min(data.wave, waves.length)} of ${waves.length}`,
        data.reverts && [' · sets back ', link(to('change', data.reverts), data.reverts)]), h('div', buttons(data, again))),
      data.why && h('div', { class: 'reason' }, mark('refused'), h('p', data.why)),
      data.begunAt && meter([['applied', counts.applied + counts.superseded], ['rejected', counts.rejected], ['failed', counts.failed ?? 0], ['unknown', counts.unknown ?? 0], ['delivered', counts.delivered], ['pending', counts.pending], ['waiting', counts.waiting]]),
      h('div', { class: 'split' },
        h('div',
          timelineSection(data, all),
          section('Stores that are not done', open.length ? table('Stores that are not done, most devices first', [['Store'], ['Why', 'wide'], ['Left', 'n']], shown.map(one =>
            [[link(to('store', one.site), one.site), waves.length > 1 && h('small', `wave ${one.wave}`)], reason(one.counts), count(one.all - one.done)])) : h('p', { class: 'soft' }, 'None.'),
          open.length > shown.length && h('p', link(`${to('change', id)}?all`, `And ${count(open.length - shown.length)} more`))),
          late.length > 0 && section(lateTitle, table(lateTitle, [['Device'], ['State'], [method ? 'Store' : 'Gateway', 'wide']], late.slice(0, query.has('all') ? late.length : LATE_SHOWN).map(one =>
            [link(to('device', one.deviceId), one.deviceId), state(one.state, one.reason && `: ${one.reason}`), method ? one.site : one.gateway ?? 'none']))),
        ),
        h('div', section('Devices', facts(tally(data))), section('What they get', facts(given(data))))),
    ];
  },
};

/** Why devices of a store lack it, the worst first. @param {import('./types.d.ts').ChangeCounts} counts */
function reason({ waiting, pending, delivered, rejected, away, failed, unknown }) {
  if (rejected) return `${count(rejected)} refuse it`;
  if (failed) return `${count(failed)} could not be called`;
  if (unknown) return `${count(unknown)} with an unknown outcome`;
  if (pending && failed !== undefined) return `${count(pending)} being called`;
  if (away) return `${count(away)} behind gateways that are away`;
  if (waiting) return 'its turn comes later';
  return pending ? `${count(pending)} not at their gateways yet` : `${count(delivered)} have not answered`;
}

/** Numbers of devices, each with the question that finds them. @param {import('./types.d.ts').Change} change @returns {import('./types.d.ts').Child[][]} */
function tally({ counts, where, desired, method }) {
  if (method) {
    return [['Carried it out', count(counts.applied)], ['Refuse it', count(counts.rejected)], ['Could not be called', count(counts.failed ?? 0)], ['Outcome unknown', count(counts.unknown ?? 0)],
      ['Being called', count(counts.pending)], ['Not called yet', count(counts.waiting)], ['Gone', count(counts.gone)]];
  }
  const pointers = desired ? [...properties(desired).keys()] : [];
  // Of a change of several properties each is at a point of its own.
  const number = (/** @type {number} */ n, /** @type {string} */ state) => n && where && pointers.length === 1 && /^[\w/-]+$/.test(pointers[0]) ? link(asked(`(${where}) AND convergence.${pointers[0]} = '${state}'`), count(n)) : count(n);
  return [['Have it', number(counts.applied, 'applied')], ['Refuse it', number(counts.rejected, 'rejected')], ['Have not answered yet', number(counts.delivered, 'delivered')],
    ['Not at their gateways yet', number(counts.pending, 'pending')], ['Their turn comes later', count(counts.waiting)], ['Changed by somebody since', count(counts.superseded)], ['Gone', count(counts.gone)]];
}

/** @param {import('./types.d.ts').Change} change @returns {import('./types.d.ts').Child[][]} */
const given = ({ desired = {}, tags = {}, where, method }) => [
  ...(method ? [['Method', h('code', method.name)], ['Time to answer', `${method.timeoutSeconds} s`]] : []),
  ...(method?.payload === undefined ? [] : [['Payload', h('code', JSON.stringify(method.payload))]]),
  ...[...properties(desired)].map(([pointer, value]) => [pointer.slice(1), h('code', JSON.stringify(value))]),
  ...[...properties(tags)].map(([pointer, value]) => [`tag ${pointer.slice(1)}`, h('code', JSON.stringify(value))]),
  ...(where ? [['To whom', h('code', where)]] : []),
];

/** What can be done with it now. @param {import('./types.d.ts').Change} change @param {() => void} again */
function buttons(change, again) {
  if (!may('steer')) return null;
  const { id, counts } = change, over = isOver(change);
  const act = async (/** @type {string} */ verb, /** @type {string} */ done) => {
    try {
      const made = await ask('POST', path`/changes/${id}/` + verb);
      say(done);
      if (made.id !== id) location.hash = to('change', made.id);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.message);
    }
    again();
  };
  return [
    !over && change.state !== 'paused' && h('button', { onclick: () => act('pause', 'Paused. What is out stays out, and no further device gets it.') }, 'Pause'),
    change.state === 'paused' && h('button', { class: 'main', onclick: () => act('resume', 'It goes on.') }, 'Resume'),
    !over && h('button', { onclick: () => confirm(`Cancel ${id}?`, ['Devices that have it keep it, and no further one gets it. It cannot go on afterwards.'], 'Cancel it', () => act('cancel', 'Cancelled. What is out stays out.')) }, 'Cancel'),
    change.begunAt && !change.reverts && !change.method && h('button', { onclick: () => confirm(`Revert ${id}?`, [
      `Devices get back what they had before${counts.superseded ? `, but for ${many(counts.superseded, 'device')} that somebody changed since` : ''}.`,
      'The way back is a change as well: it can be watched and paused.'], 'Revert it', () => act('revert', `${id} is being set back.`)) }, 'Revert'),
  ];
}
