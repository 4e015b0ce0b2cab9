// A store's tags and time zone.
import { approve } from './coverage.js';
import { ask, may, path } from './node.js';
import { dialog, facts, h, section } from './parts.js';

/** @param {import('./types.d.ts').Site} site @param {() => void} reload */
export function profileSection({ id, tags = {}, timeZone }, reload) {
  const onclick = () => {
    const zone = h('input', { value: timeZone, placeholder: 'Europe/Berlin' }), text = h('textarea', { rows: 5, spellcheck: 'false' }, JSON.stringify(tags, null, 2));
    dialog(`Time zone and tags of ${id}`, [['Time zone', zone], ['Tags (JSON)', text]], 'Save', async () => {
      const edited = JSON.parse(text.value);
      if (await approve(id, { effects: { siteTags: { [id]: edited } } })) await ask('PUT', path`/sites/${id}`, { timeZone: zone.value.trim() || null, tags: edited }).then(reload);
    });
  };
  return section('Time zone and tags', facts([['Time zone', timeZone ?? 'none (UTC)'], ...Object.entries(tags).map(([name, value]) => [name, String(value)])]),
    may('operate') && h('p', h('button', { onclick, 'aria-label': 'Edit time zone and tags' }, 'Edit')));
}
