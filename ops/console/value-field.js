// A desired property as a field in a table, with Undo. The value keeps its type, and an ambiguous number is refused.
import { valueOf } from './columns.js';
import { Refusal, get, patchIfMatch, path } from './node.js';
import { confirm, h, say, setText } from './parts.js';
import { isJump, isPrice } from './price-check.js';
import { t } from './words.js';

/** A double holds this many digits exactly. */
const DIGITS_MAX = 15;

/** Each field's last save, with the twin's etag after it. @type {Map<string, { before: unknown, after: unknown, etag: string }>} */
const saves = new Map();

/** Forgets the saves, so that the next user cannot undo them. */
export const forgetSaves = () => saves.clear();

/** Can a one-line field hold this value? @param {unknown} value @returns {value is string | number | boolean} */
export const isEditable = value => typeof value === 'number' || typeof value === 'boolean' || typeof value === 'string' && !/[\r\n]/.test(value);

/** Reads typed text as a value of the type of `old`. @param {string} typed @param {unknown} old @returns {{ value?: unknown, error?: string }} */
export function parse(typed, old) {
  if (typeof old === 'string') return { value: typed };
  const text = typed.trim().toLowerCase();
  if (typeof old === 'boolean') return text === 'true' || text === 'false' ? { value: text === 'true' } : { error: 'Enter true or false.' };
  const [, sign, whole, fraction = ''] = text.match(/^(-?)(0|[1-9]\d*)(?:[.,](\d+))?$/) ?? [];
  if (!whole) return { error: t('Enter a number such as 2.49, without a currency or thousands separators.') };
  if (whole !== '0' && whole.length <= 3 && fraction.length === 3) {
    return { error: t('{text} is ambiguous. Enter {whole} for the whole number, or {text}0 for the decimal number.', { text, whole: sign + whole + fraction }) };
  }
  return whole.length + fraction.length > DIGITS_MAX ? { error: `Enter at most ${DIGITS_MAX} digits.` } : { value: Number(text.replace(',', '.')) };
}

/**
 * The field follows the twin until the user types. Its handlers are handed on to the form that is shown, so they take it from the event.
 * @param {string} deviceId @param {string[]} keys @param {string | number | boolean} old @param {() => void} reload
 */
export function valueField(deviceId, keys, old, reload) {
  const property = keys.join('.'), name = t('{property} of {device}', { property, device: deviceId }), id = `value/${deviceId}/${property}`;
  const address = path`/twins/${deviceId}`, saved = saves.get(id);
  /** Writes the value unless the twin has changed since `etag`, and returns the new etag. @param {any} form @param {unknown} value @param {string} etag */
  const write = async (form, value, etag) => {
    const twin = await patchIfMatch(address, etag, { desired: keys.reduceRight((inner, key) => ({ [key]: inner }), value) });
    form.querySelector('input').defaultValue = String(value);
    release(form);
    return twin.etag;
  };
  const oninput = (/** @type {any} */ { currentTarget: form }) => {
    form.dataset.own = '';
    showError(form, '');
  };
  const onkeydown = (/** @type {any} */ { currentTarget: form, key }) => {
    if (key === 'Escape') release(form);
  };
  const onsubmit = async (/** @type {any} */ event) => {
    event.preventDefault();
    const form = event.currentTarget, input = form.querySelector('input');
    if (input.readOnly || form.dataset.own === undefined) return;
    const { value, error } = parse(input.value, old);
    if (error) return showError(form, error);
    if (!isPrice(property) || !isJump(old, value)) return save(form, value);
    confirm(t('Change {name} from {old} to {value}?', { name, old, value }), [t('That is more than a factor of three. Check the decimal mark.')], t('Change price'), () => save(form, value));
  };
  const save = async (/** @type {any} */ form, /** @type {unknown} */ value) => {
    const input = form.querySelector('input');
    input.readOnly = true;
    try {
      // `old` may be stale, and Undo must restore the value that this write replaces.
      const twin = await get(address), before = valueOf(twin, `desired.${property}`);
      const etag = await write(form, value, twin.etag);
      if (before !== value) saves.set(id, { before, after: value, etag });
      say(t('Saved {name}: {value}', { name, value }));
      reload();
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      showError(form, refusal.status === 412 ? t('Not saved: the device was changed at the same time. Try again.') : refusal.message);
    } finally {
      input.readOnly = false;
    }
  };
  const undo = async (/** @type {any} */ { currentTarget: { form } }) => {
    const input = form.querySelector('input');
    if (input.readOnly || !saved || saved !== saves.get(id)) return;
    input.readOnly = true;
    // The button is about to disappear, and focusing the input would open a phone's keyboard.
    form.focus();
    try {
      await write(form, saved.before, saved.etag);
      saves.delete(id);
      say(t('Restored {name}: {value}', { name, value: saved.before }));
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      say(refusal.status === 412 ? `Not undone: ${deviceId} was changed after you saved.` : refusal.message);
    } finally {
      input.readOnly = false;
      reload();
    }
  };
  // With its own id, a field that is being edited never ends up in another device's row.
  return h('form', { id, class: 'value', tabindex: -1, oninput, onkeydown, onsubmit },
    h('input', { value: String(old), 'aria-label': `Desired ${name}`, class: typeof old, autocomplete: 'off', spellcheck: 'false' }),
    h('button', { class: 'main' }, t('Save')), h('p', { class: 'wrong', role: 'alert' }),
    saved?.after === old && isEditable(saved.before) && h('div', { class: 'undo' }, h('span', { class: 'soft' }, t('Was {value}', { value: saved.before === '' ? '–' : saved.before })),
      h('button', { type: 'button', onclick: undo, 'aria-label': `${t('Undo')} ${name}` }, t('Undo'))));
}

/** @param {any} form @param {string} text */
function showError(form, text) {
  setText(form.querySelector('p'), text);
  form.querySelector('input').setAttribute('aria-invalid', String(text !== ''));
}

/** Lets the field follow the twin again. @param {HTMLFormElement} form */
function release(form) {
  showError(form, '');
  delete form.dataset.own;
  form.reset();
}
