// The admin tokens, and the audit log of all nodes.
import { get } from './node.js';
import { h, link, many, section, stacking, table, when } from './parts.js';

/** @typedef {{ at: string, who?: string, what: string, target?: string, status?: number, detail?: string, from?: string }} Entry */

const PAGE = '50';
const KINDS = { changes: 'Configuration', steering: 'Devices', security: 'Refused access' };

/** @type {import('./types.d.ts').Screen<{ tokens: import('./types.d.ts').Token[], entries: Entry[], cursor?: string | null, kind: string }>} */
export const access = {
  every: () => 30_000,
  async load({ query }) {
    const kind = query.get('kind') ?? 'changes', cursor = query.get('cursor');
    const [{ tokens }, log] = await Promise.all([get('/tokens'), get(`/audit?${new URLSearchParams({ node: 'all', limit: PAGE, kind, ...cursor && { cursor } })}`)]);
    return { ...log, kind, tokens };
  },
  draw: ({ data: { tokens, entries, cursor, kind } }) => [
    h('h1', 'Tokens and audit log'),
    section(many(tokens.length, 'token'), stacking(table('Tokens', [['Name'], ['Scope'], ['Stores'], ['Expires']], tokens.map(({ name, consoleOf, scope, site, sites, expiresAt }) =>
      [[name, consoleOf && h('small', `a console session of ${consoleOf}`)], scope, site ?? sites ?? 'all', expiresAt ? when(expiresAt) : 'never'])))),
    section('Audit log', h('p', { class: 'buttons' }, Object.entries(KINDS).map(([key, title]) => key === kind ? h('strong', title) : link(`#/access?kind=${key}`, title))),
      entries.length ? stacking(table('Audit log', [['Time'], ['Who'], ['What'], ['Result']], entries.map(({ at, who, from, what, target, detail, status }) =>
        [when(at), [who, from && h('small', from)], [h('code', what.split(' ')[0], ' ', target), detail && h('small', detail)], status ?? '–']))) : h('p', { class: 'soft' }, 'No entries.'),
      cursor && h('p', link(`#/access?${new URLSearchParams({ kind, cursor })}`, 'Older entries'))),
  ],
};
