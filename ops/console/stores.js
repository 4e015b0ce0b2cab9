// Stores: which ones need attention, and why?
import { firstSteps, waitingBoxes } from './first-steps.js';
import { get, may } from './node.js';
import { count, h, link, many, mark, missingNotice, percent, section, table, to, when } from './parts.js';
import { kinds, loadProblemTitles, loadSummary, name, told, troubles, weight } from './trouble.js';

const LISTED_MAX = 50;
/** The row of a store without trouble. @type {import('./types.d.ts').Trouble} */
const FINE = { kind: 'fine', size: 0, says: 'No problems.', todo: '' };
/** The troubles whose message names a cause, which is always shown. */
const WITH_CAUSE = new Set(['blind', 'dead', 'probe', 'box']);
/** With store-2 before store-10. */
const byName = new Intl.Collator('en', { numeric: true });

/** Of equal troubles the older is worse, and one whose beginning is not known comes last. @param {string | number | null | undefined} since */
const began = since => since ? new Date(since).getTime() : Number.MAX_SAFE_INTEGER;

/** @type {import('./types.d.ts').Screen<import('./types.d.ts').Summary & { boxes: import('./types.d.ts').WaitingBox[] }>} */
export const stores = {
  // The node computes it anew every ten seconds, and shows the devices once they are counted.
  every: data => (data?.countedAt === null ? 1_000 : 10_000),
  async load() {
    // The stores of the other cells are shown while the first one is down.
    const summary = await loadSummary(), waiting = may('operate') && !summary.missingCells?.length ? await get('/gateways:waiting').catch(() => null) : null;
    await loadProblemTitles(summary.sites);
    return { ...summary, boxes: waiting?.boxes.filter((/** @type {{ invited: boolean, site: string | null }} */ box) => box.invited || box.site) ?? [] };
  },
  draw({ data: { sites: all, at, countedAt, boxes, missingCells = [] }, query, again }) {
    // Every cluster has `default` from the beginning.
    const known = all.filter(site => site.id !== 'default' || site.gateways || site.twins?.total).sort((a, b) => byName.compare(name(a), name(b)));
    const sites = known.filter(site => site.problems?.[0]?.kind !== 'archived');
    const unknown = missingCells.reduce((sum, cell) => sum + cell.sites, 0);
    const missing = missingNotice(missingCells, 'The affected stores are not listed below.');
    if (!known.length && !missing) {
      return [h('h1', 'No stores yet'), firstSteps(), waitingBoxes(boxes, again)];
    }
    const found = new Map(known.map(site => [site, troubles(site)]));
    const resting = new Set(sites.filter(site => kinds[found.get(site)?.[0]?.kind ?? '']?.isState)), troubled = sites.filter(site => found.get(site)?.length && !resting.has(site));
    // A store is listed under each of its troubles: one with an alarm may be late as well.
    const having = (/** @type {string | null} */ kind) => (kinds[kind ?? '']?.isState ? known : troubled).flatMap(site => {
      const all = found.get(site) ?? [], first = all.find(one => !kind || one.kind === kind);
      return first ? [{ site, first, others: all.filter(one => one !== first) }] : [];
    });
    const why = query.get('why'), fine = sites.filter(site => site.twins && !found.get(site)?.length);
    const shown = why === 'fine' ? fine.map(site => ({ site, first: FINE, others: [] }))
      : having(why).sort((a, b) => weight(b.first) - weight(a.first) || began(a.first.since) - began(b.first.since));
    const listed = query.has('all') ? shown : shown.slice(0, LISTED_MAX);
    const sum = (/** @type {(counts: import('./types.d.ts').TwinCounts) => number} */ of) => sites.reduce((all, { twins }) => all + (twins ? of(twins) : 0), 0);
    // A device may lack one value and refuse another, and is then in both counts.
    const devices = sum(one => one.total), complete = sum(one => Math.max(0, one.total - one.unapplied - one.rejected));
    const rows = listed.map(({ site, first, others }) => [
      h('div', { class: 'hurt' }, mark(first.kind), h('div', link(to('store', site.id), name(site)), site.title && h('small', site.id)),
        h('p', told(first), further(others))),
      first.since ? when(first.since, site.id) : '–',
    ]);
    return [
      h('h1', missing ? `Status unknown for ${many(unknown, 'store')}` : fine.length + resting.size < sites.length && !troubled.length ? 'Checking stores…' : !troubled.length && (resting.size || !sites.length) ? 'No store needs attention' : sites.length === 1 ? `The store ${troubled.length ? 'needs attention' : 'is healthy'}` : troubled.length ? `${count(troubled.length)} of ${many(sites.length, 'store')} ${troubled.length === 1 ? 'needs' : 'need'} attention` : `All ${count(sites.length)} stores are healthy`),
      h('p', { class: 'lead' }, countedAt === null ? 'Counting devices… ' : devices ? `${percent(complete, devices)} of ${many(devices, 'device')} in sync. ` : 'No devices yet. ', `Updated ${when(at)}.`),
      missing,
      h('ul', { class: 'legend' }, Object.entries(kinds).map(([kind, { name }]) => {
        const n = having(kind).length;
        return n > 0 && h('li', mark(kind), link(`#/stores?why=${kind}`, `${count(n)} ${name}`));
      }), fine.length > 0 && h('li', mark('fine'), link('#/stores?why=fine', `${count(fine.length)} healthy`))),
      h('div', { class: 'split' },
        section(why ? kinds[why] ? `Stores ${kinds[why].name}` : 'Healthy stores' : 'Needs attention',
          why && h('p', link(to('stores'), 'Show all stores that need attention')),
          rows.length ? table(why === 'fine' ? 'Healthy stores' : 'Stores that need attention, most severe first', [['Store and status'], ['Since', 'n']], rows)
            : h('p', why ? 'None.' : 'No problems. A store is listed here if it is offline, has an alarm, a backlog or a faulty box, or has a device that is unwatched or offline, has a sensor fault, rejects a value or is out of sync for 15 minutes.'),
          shown.length > listed.length && h('p', link(`#/stores?all${why ? `&why=${why}` : ''}`, `Show ${count(shown.length - listed.length)} more`))),
        section('All stores', squares(sites, found))),
      waitingBoxes(boxes, again),
    ];
  },
};

/** The troubles of a store after the first. @param {import('./types.d.ts').Trouble[]} others */
function further(others) {
  const brief = [...new Set(others.filter(one => !WITH_CAUSE.has(one.kind)).map(one => kinds[one.kind].name))];
  return [others.filter(one => WITH_CAUSE.has(one.kind)).map(one => h('small', told(one))), brief.length > 0 && h('small', `Also: ${brief.join(', ')}`)];
}

/**
 * One square a store. One stop for Tab; arrows go from store to store.
 * @param {import('./types.d.ts').SiteSummary[]} sites @param {Map<import('./types.d.ts').SiteSummary, import('./types.d.ts').Trouble[]>} found
 */
function squares(sites, found) {
  const steps = (/** @type {number} */ row) => new Map([['ArrowRight', 1], ['ArrowLeft', -1], ['ArrowDown', row], ['ArrowUp', -row]]);
  const step = (/** @type {any} */ event) => {
    const all = [...event.currentTarget.children], at = all.indexOf(event.target.closest('a'));
    const row = Math.max(1, Math.floor(event.currentTarget.clientWidth / all[0].offsetWidth));
    const next = all[at + (steps(row).get(event.key) ?? NaN)];
    if (!next) return;
    event.preventDefault();
    next.focus();
  };
  return h('div', { class: 'squares', role: 'group', 'aria-label': 'All stores; use the arrow keys to move between them', onkeydown: step }, sites.map((site, at) => {
    const { kind, says } = found.get(site)?.[0] ?? {}, text = `${name(site)}: ${says ?? (site.twins ? 'healthy' : 'being checked')}`;
    return h('a', { href: to('store', site.id), title: text, 'aria-label': text, tabindex: at ? -1 : 0 }, kind && mark(kind));
  }));
}
