// Asks before a price changes by more than a factor of three, as when 1.19 is typed as 119.
import { h } from './parts.js';
import { properties } from './progress.js';

const FACTOR_MAX = 3;

/** @param {string} property */
export const isPrice = property => /price/i.test(property);

/** @param {unknown} before @param {unknown} after */
export const isJump = (before, after) => typeof before === 'number' && typeof after === 'number' && before !== after
  && !(after <= before * FACTOR_MAX && before <= after * FACTOR_MAX);

/**
 * A checkbox that the form requires if a previewed change has such a jump. The preview has only the largest ones, which may hide a price's.
 * So any number counts.
 * @param {import('./types.d.ts').ChangePreview} preview
 */
export function jumpConfirmation({ largest, examples }) {
  const jumps = [...largest, ...examples].flatMap(({ deviceId, desired }) => [...properties(desired?.patch ?? {})]
    .map(([pointer, after]) => ({ deviceId, pointer, after, before: properties(desired?.before ?? {}).get(pointer) }))).filter(({ before, after }) => isJump(before, after));
  const [first] = jumps;
  // Other input hides the preview.
  const oninput = (/** @type {Event} */ event) => event.stopPropagation();
  return first && h('label', { class: 'wrong' }, h('input', { class: 'jump', type: 'checkbox', required: true, oninput }),
    ` Values change by more than a factor of ${FACTOR_MAX}, such as `, first.pointer.slice(1), ' of ', first.deviceId, ` from ${first.before} to ${first.after}. That is intended.`);
}
