// Open alarms, for the status of stores and devices.
import { ask, path } from './node.js';
import { h } from './parts.js';

/** @typedef {import('./types.d.ts').AlarmOccurrence} Alarm */

const SEVERITIES = ['critical', 'major', 'warning'];
/** A cluster without rules lists alarms by a scan, which may wait behind queries. */
const TIMEOUT_MS = 3_000;

/** The most severe first, then the latest. @param {Alarm} a @param {Alarm} b */
export const bySeverity = (a, b) => SEVERITIES.indexOf(a.severity) - SEVERITIES.indexOf(b.severity) || b.openedAt.localeCompare(a.openedAt);

/**
 * Loads the open alarms of one store. Never fails.
 * @param {string} site @returns {Promise<import('./types.d.ts').OpenAlarms>}
 */
export async function loadOpenAlarms(site) {
  const page = (/** @type {string} */ severity) => ask('GET', path`/alarms?partial=true&limit=1000&site=${site}&severity=${severity}`, undefined, TIMEOUT_MS);
  try {
    const { items, next, missingCells } = await page('');
    // Many minor alarms must not hide a critical one.
    const all = next ? [...(await page('critical')).items, ...items.filter((/** @type {Alarm} */ alarm) => alarm.severity !== 'critical')] : items;
    return { items: all.sort(bySeverity), isComplete: !next && !missingCells };
  } catch {
    return { items: [], isComplete: false };
  }
}

/** The part of a headline that names a critical alarm. @param {Alarm[]} alarms @param {boolean} namesDevice */
export function criticalHeadline(alarms, namesDevice) {
  const [first, ...others] = alarms.filter(alarm => alarm.severity === 'critical').sort(bySeverity);
  return first && [' ', h('span', { class: 'critical' }, 'Critical alarm: ', first.name, namesDevice && first.deviceId && ` on ${first.deviceId}`, others.length > 0 && ` and ${others.length} more`)];
}
