// The latest backup on the Cluster screen, as far as the nodes' audit logs know it.
import { get } from './node.js';
import { h, section, when } from './parts.js';

/** Reading the logs of all nodes is too much for every few seconds. */
const EVERY_MS = 60_000;
const ENTRIES_MAX = 1_000;

/** @typedef {{ at: string, who?: string, what: string, status?: number }} Entry */
/** @typedef {{ readAt: number, latest?: Entry, since?: string, unreached?: string[] }} Backup `since`: older entries were not read. */

/** @param {Backup} [known] @returns {Promise<Backup>} */
export async function latestBackup(known) {
  if (known && Date.now() - known.readAt < EVERY_MS) return known;
  /** @type {{ entries: Entry[], unreached?: string[] }} */
  const { entries, unreached } = await get(`/audit?kind=changes&node=all&limit=${ENTRIES_MAX}`);
  const latest = entries.find(entry => entry.what === 'POST /backup' && entry.status === 200);
  return { readAt: Date.now(), latest, unreached, since: entries.length === ENTRIES_MAX ? entries.at(-1)?.at : undefined };
}

/** @param {Backup} backup */
export const backupSection = ({ latest, since, unreached }) => section('Backup', latest
  ? h('p', `The latest was begun ${when(latest.at)} by ${latest.who}. Whether it arrived whole is known where it went.`)
  : [h('p', since ? `The audit log has none since ${when(since)}.` : 'The audit log has none.'), h('p', 'Take one while the cluster works: ', h('code', 'twinctl backup DIR'))],
  !!unreached?.length && h('p', { class: 'soft' }, `Not read: the log of ${unreached.join(', ')}.`));
