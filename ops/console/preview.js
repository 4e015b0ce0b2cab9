// What a change would do, shown before it starts.
import { count, h, many, table } from './parts.js';
import { properties } from './progress.js';

/** @typedef {import('./types.d.ts').ChangePreview} ChangePreview */

const size = (/** @type {{ twins: number, sites: number }} */ { twins, sites }) => `${many(twins, 'device')} in ${many(sites, 'store')}`;

/** @param {string} title @param {ChangePreview['examples']} examples */
const valueTable = (title, examples) => examples.length > 0 && table(title, [[title], ['Property'], ['Old'], ['New']], examples.flatMap(({ deviceId, tags, desired }) =>
  [tags, desired].flatMap(diff => diff ? [...properties(diff.patch)].map(([pointer, value]) => [
    deviceId, (diff === tags ? 'tag ' : '') + pointer.slice(1), JSON.stringify(properties(diff.before).get(pointer) ?? undefined) ?? 'none', value === null ? 'removed' : JSON.stringify(value),
  ]) : [])));

/** @param {ChangePreview} preview */
export function previewParts(preview) {
  const { twins, waves, unchanged, refused, refusals, examples, largest, suggestion } = preview;
  const warnings = preview.warnings?.map(warning => h('p', { class: 'wrong' }, warning));
  if (!twins) return [warnings, h('p', 'No matching devices.', suggestion && [' Numbers and strings never match each other: ', h('code', suggestion.where), ` matches ${many(suggestion.twins, 'device')}.`])];
  return [
    warnings,
    preview.pause && h('p', { class: 'wrong' }, `It will pause before its first write: ${preview.pause}.`),
    h('p', `This change affects ${size(preview)}.`, unchanged > 0 && ` Already up to date: ${count(unchanged)}.`),
    waves.length > 1 && h('ol', { 'aria-label': 'Waves' }, waves.map(wave => h('li', wave.twins ? size(wave) : 'No devices in this wave'))),
    refused > 0 && h('p', { class: 'wrong' }, `${many(refused, 'device')} would be skipped because the change is invalid for them. Example: ${refusals[0].deviceId}: ${refusals[0].reason}`),
    valueTable('Examples', examples), twins - unchanged - refused > examples.length && valueTable('Largest changes', largest),
  ];
}
