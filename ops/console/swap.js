// Forms that replace a device, and move it to another store.
import { Refusal, ask, isLimited, may, path } from './node.js';
import { confirm, enable, h, say, section, setText, to } from './parts.js';
import { fault } from './rules.js';

/** @param {string} id */
const field = id => h('input', { id, required: true, spellcheck: 'false', autocomplete: 'off' });
/** @param {string} id @param {string} text */
const labelled = (id, text) => h('label', { for: id }, text);

/**
 * A form whose action is confirmed first.
 * @param {string} name @param {string} id @param {import('./types.d.ts').Child[]} fields
 * @param {() => string | [string, () => Promise<void>]} prepare Gives what is wrong, or the consequence and the action.
 */
function confirmedForm(name, id, fields, prepare) {
  const wrong = h('p', { class: 'wrong', role: 'alert' }), button = h('button', name);
  const submit = (/** @type {Event} */ event) => {
    event.preventDefault();
    const prepared = prepare();
    if (typeof prepared === 'string') return setText(wrong, prepared);
    confirm(`${name} ${id}?`, [prepared[0]], 'Confirm', async () => {
      button.disabled = true;
      setText(wrong, '');
      try {
        await prepared[1]();
      } catch (refusal) {
        if (!(refusal instanceof Refusal)) throw refusal;
        setText(wrong, refusal.message, refusal.isPassing && ' Submit again to finish.');
      } finally {
        enable(button);
      }
    });
  };
  return h('form', { class: 'question', 'data-own': '', onsubmit: submit }, fields, wrong, button);
}

/** @param {string} id */
function replaceForm(id) {
  const by = field('replace-by'), sameModel = h('input', { id: 'same-model', type: 'checkbox' });
  return confirmedForm('Replace device', id, [labelled('replace-by', 'New device id'), by, h('label', sameModel, ' Same model: also copy firmware')], () => {
    const body = { by: by.value.trim(), sameModel: sameModel.checked };
    return [`${body.by} gets the tags and desired properties of ${id}, which is then deleted.`, async () => {
      const { omitted } = await ask('POST', path`/twins/${id}/replace`, body);
      const tell = () => say(`Replaced ${id} by ${body.by}.`, omitted.length > 0 && ` Not copied, because one of the twins has no tags.model and the devices may be different models: ${omitted.join(', ')}.`);
      if (location.hash === to('device', body.by)) return tell();
      // Opening a screen clears the message.
      addEventListener('hashchange', tell, { once: true });
      location.hash = to('device', body.by);
    }];
  });
}

/** @param {string} id @param {() => void} again */
function moveForm(id, again) {
  const site = field('move-site'), keep = h('input', { id: 'move-keep', type: 'checkbox' });
  const desired = h('textarea', { id: 'move-desired', rows: 2, spellcheck: 'false', placeholder: '{"price": 2.49}' });
  return confirmedForm('Move device', id, [labelled('move-site', 'New store id'), site, labelled('move-desired', 'Desired properties in the new store (JSON)'), desired,
    h('label', keep, ' Keep the present desired properties')], () => {
    if (keep.checked === (desired.value.trim() !== '')) return 'Either enter desired properties or keep the present ones.';
    const wrong = keep.checked ? '' : fault(desired.value);
    if (wrong) return wrong;
    const body = { site: site.value.trim(), ...keep.checked ? { keepDesired: true } : { desired: JSON.parse(desired.value) } };
    return [`${id} moves to ${body.site}${keep.checked ? ' with its present prices' : ''}. Its alarms and reminders are deleted.`, async () => {
      const { moved } = await ask('POST', path`/twins/${id}/move`, body);
      say(moved ? `Moved to ${body.site}.` : `Already in ${body.site}; nothing was changed.`);
      again();
    }];
  });
}

/** @param {import('./types.d.ts').Visit<any>} visit */
export const swapSections = ({ id, again }) =>
  h('div', { class: 'even' }, section('Replace', replaceForm(id)), may('steer') && !isLimited() && section('Move to another store', moveForm(id, again)));
