// All changes of many devices, and a new one.
import { Refusal, ask, get, may, startChange } from './node.js';
import { bySite } from './ask.js';
import { stateOf } from './change.js';
import { firmwareButton } from './firmware.js';
import { badge, counted, enable, h, link, many, percent, section, setText, table, to, when } from './parts.js';
import { previewParts } from './preview.js';
import { priceListForm } from './price-list.js';
import { fault } from './rules.js';
import { namesContent, waveGates } from './wave-gates.js';

/** A change in waves goes on where so many of the connected devices have it, and stops where more refuse it. */
const APPLIED_PERCENT = 98, REJECTED_PERCENT = 2;
const PREVIEW_TIMEOUT_MS = 120_000;
/** @type {Record<string, string>} */
const STATUSES = { running: 'moving', paused: 'warning', completed: 'healthy', cancelled: 'closed' };
const RULE = { next: { appliedPercent: APPLIED_PERCENT }, halt: { rejectedPercent: REJECTED_PERCENT } };

/** @type {import('./types.d.ts').Screen<{ changes: import('./types.d.ts').Change[] }>} */
export const changes = {
  every: () => 10_000,
  load: () => get('/changes'),
  draw({ data: { changes: all }, query }) {
    const open = all.filter(one => !one.endedAt);
    return [h('h1', open.length ? `${many(open.length, 'change')} in progress` : all.length ? 'No changes in progress' : 'No changes yet'), h('div', { class: 'split' },
      h('div', section(all.length ? 'Latest first' : 'What a change is', all.length ? table('Changes', [['Change'], ['State'], ['Devices', 'n'], ['Created', 'n wide']], all.map(one =>
        [[link(to('change', one.id), one.id), h('small', `by ${one.by}`)], [badge(STATUSES[one.state] ?? 'idle', stateOf(one)), one.counts && one.twins > 0 && h('small', `${percent(one.counts.applied, one.twins)} applied`)], counted(one.twins, `${to('change', one.id)}?only=all`), when(one.madeAt)]))
        : h('p', { class: 'soft' }, 'A change rolls out a price, template or setting to many devices, in waves of stores. It pauses automatically if devices reject it.'))),
      may('steer') && h('div', section('New change from a query', beginning(query)), section('New change from a price list', priceListForm(RULE)),
        section('New firmware', h('p', firmwareButton()))))];
  },
};

/** Asks for a change, says whom it would reach, and begins it when that is right. @param {URLSearchParams} query The fields' first values. */
function beginning(query) {
  const wrong = h('p', { id: 'change-wrong', class: 'wrong', role: 'alert' }), found = h('div', { id: 'change-found', role: 'status' });
  const condition = h('textarea', { id: 'where', rows: 2, required: true, spellcheck: 'false', placeholder: "tags.sku = '4711'" }, query.get('where') ?? '');
  const patch = h('input', { id: 'set', value: query.get('set'), required: true, spellcheck: 'false', autocomplete: 'off', placeholder: '{"price": 2.49}' });
  const id = h('input', { id: 'change-id', value: query.get('name'), required: true, spellcheck: 'false', autocomplete: 'off', maxlength: 64, pattern: '[A-Za-z0-9._\\-]+', placeholder: 'prices-1223', title: 'Letters, digits, dots, dashes and underscores' });
  const pace = h('select', { id: 'pace' }, h('option', { value: 'waves' }, 'In waves: one store, then 10 %, then all'), h('option', { value: 'all' }, 'All at once'));
  const gates = waveGates('change', pace);
  const previewButton = h('button', { onclick: () => back() }, 'Preview'), begin = h('button', { class: 'main', hidden: true }, 'Start change');
  let plan = {};
  const back = () => {
    begin.hidden = true;
    found.textContent = wrong.textContent = '';
  };
  const submit = async (/** @type {any} */ event) => {
    event.preventDefault();
    const mistake = fault(patch.value);
    setText(wrong, mistake);
    if (mistake) return;
    previewButton.disabled = begin.disabled = true;
    try {
      if (event.submitter !== begin) {
        const sites = await bySite(condition.value);
        // The pilot is the store with the fewest connected devices: it answers, and little can go wrong there.
        const first = (await bySite(`(${condition.value}) AND connectionState = 'Connected'`)).at(-1)?.site ?? sites.at(-1)?.site;
        const desired = JSON.parse(patch.value);
        const hasWaves = pace.value === 'waves' && sites.length > 1;
        plan = {
          id: id.value, where: condition.value, desired, ...gates.start(),
          ...hasWaves && { waves: [{ sites: [first] }, { percent: 10 }, { percent: 100 }], ...RULE, ...gates.members(namesContent(desired)) },
        };
        const preview = await ask('POST', '/changes:preview', plan, PREVIEW_TIMEOUT_MS);
        begin.hidden = !preview.twins;
        return found.replaceChildren(h('div', previewParts(preview), hasWaves && gates.summary(namesContent(desired)), gates.startLine()));
      }
      await startChange(plan);
      location.hash = to('change', id.value);
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      setText(wrong, refusal.message);
    } finally {
      [previewButton, begin].forEach(enable);
    }
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit, oninput: back },
    h('label', { for: 'where' }, 'Devices (query condition)'), condition, h('label', { for: 'set' }, 'Desired properties (JSON)'), patch, h('label', { for: 'change-id' }, 'Name'), id,
    h('label', { for: 'pace' }, 'Rollout'), pace, gates.fields, wrong, found, h('div', { class: 'buttons' }, previewButton, begin),
    h('p', { class: 'soft' }, `The next wave starts once ${APPLIED_PERCENT} % of the online devices have applied the change. The rollout pauses if more than ${REJECTED_PERCENT} % reject it.`));
}
