// The fields of a new change for its start time, and for the soak time and the approval between its waves.
import { h, many, when } from './parts.js';

/** The soak time of content: the shorter of ten minutes and the node's settle time, which is thirty. */
const CONTENT_SOAK_MINUTES = 10;
const SOAK_MINUTES_MAX = 30 * 24 * 60;

/** @param {unknown} patch */
export const namesContent = patch => /content\/[0-9a-f]{64}/i.test(JSON.stringify(patch));

/** @param {string} prefix Makes the ids unique. @param {HTMLSelectElement} pace The choice between waves and all at once. */
export function waveGates(prefix, pace) {
  const soak = h('input', { id: `${prefix}-soak`, type: 'number', min: 0, max: SOAK_MINUTES_MAX, placeholder: `Default: ${CONTENT_SOAK_MINUTES} for content files, otherwise 0` });
  const approve = h('input', { id: `${prefix}-approve`, type: 'checkbox' });
  const start = h('input', { id: `${prefix}-start`, type: 'datetime-local' });
  pace.addEventListener('change', () => { soak.disabled = approve.disabled = pace.value !== 'waves'; });
  const minutes = (/** @type {boolean} */ hasContent) => soak.value ? soak.valueAsNumber : hasContent ? CONTENT_SOAK_MINUTES : 0;
  return {
    fields: [h('label', { for: soak.id }, 'Soak time between waves (minutes)'), soak, h('label', approve, ' Require approval between waves'),
      h('label', { for: start.id }, 'Start time (your local time; empty: now)'), start],
    /** The member for the start time. */
    start: () => start.value ? { startAt: new Date(start.value).toISOString() } : {},
    startLine: () => start.value && h('p', new Date(start.value) > new Date() ? `It starts at ${when(start.value)}.` : h('mark', 'The start time has passed.')),
    /** The members of the request that starts the change. @param {boolean} hasContent */
    members: hasContent => ({ ...minutes(hasContent) > 0 && { soak: `PT${minutes(hasContent)}M` }, ...approve.checked && { approve: true } }),
    /** The lines of the preview. @param {boolean} hasContent */
    summary: hasContent => [
      minutes(hasContent) > 0 && h('p', `Each wave soaks for ${many(minutes(hasContent), 'minute')}, and is checked again before the next one starts.`),
      approve.checked && h('p', 'Each wave after the first waits for approval.'),
    ],
  };
}
