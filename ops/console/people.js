// The screen for roles, notification policies, sign-in, and the people who have signed in.
import { screen } from './definitions.js';
import { ask, get, path } from './node.js';
import { h, link, many, say, section, stacking, table, when } from './parts.js';

/** @typedef {{ id: string, name: string, roles: string[], signedInAt: string, sessions: number }} Person */

const definitions = screen(['roles', 'policies', 'sign-in'], '#/people', all => all.length ? many(all.length, 'role') : 'No roles yet');

/** @type {import('./types.d.ts').Screen<{ lists: import('./types.d.ts').Definition[][], items: Person[], next: string | null }>} */
export const people = {
  every: () => 15_000,
  async load(visit) {
    const [lists, page] = await Promise.all([definitions.load({ ...visit, data: [] }, null), get(path`/people?cursor=${visit.query.get('cursor') ?? ''}`)]);
    return { lists, ...page };
  },
  draw(visit) {
    const { lists, items, next } = visit.data;
    const signOut = (/** @type {Person} */ { id, name }) => h('button', {
      'aria-label': `End sessions of ${name}`, onclick: () => ask('DELETE', path`/people/${id}`).then(visit.again, refusal => say(refusal.message)),
    }, 'End sessions');
    const rows = items.toSorted((a, b) => a.name.localeCompare(b.name)).map(one => [one.name, one.roles.join(', ') || 'none', when(one.signedInAt), [`${one.sessions} `, signOut(one)]]);
    return [definitions.draw({ ...visit, data: lists }),
      section('People who have signed in', rows.length ? stacking(table('People', [['Person'], ['Roles'], ['Signed in'], ['Sessions']], rows)) : h('p', { class: 'soft' }, 'Nobody yet.'),
        next && h('p', link(`#/people?cursor=${next}`, 'Next page')))];
  },
};
