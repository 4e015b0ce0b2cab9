// The titles, units and alarm texts that templates and rules give devices.
import { Refusal, ask, path } from './node.js';
import { conventions, current } from './words.js';

/** @typedef {import('./types.d.ts').Vocabulary} Vocabulary @typedef {import('./types.d.ts').TemplateTexts} Template */
/** @typedef {Record<string, import('./types.d.ts').PropertyDescription>} Descriptions */

const KEPT_MS = 30_000;
/** A screen that can do with ids waits no longer for titles. */
const OPTIONAL_TIMEOUT_MS = 5_000;
/** Half of a query's limit. A template's condition may take the rest. */
const IDS_CHARS_MAX = 4_000;

/** @type {Vocabulary} */
const EMPTY = { templates: [], alarms: {}, series: {}, sites: {} };
let loaded = { address: '', at: 0, vocabulary: EMPTY };
/** @type {Map<string, { title: unknown, properties: Descriptions, from: Vocabulary }>} */
const devices = new Map();

export const vocabulary = () => loaded.vocabulary;

/** Forgets all texts, since the next person may see other stores. */
export function forgetVocabulary() {
  loaded = { address: '', at: 0, vocabulary: EMPTY };
  devices.clear();
}

/** @param {string} [site] Only this store's, which needs only its cell. @param {number} [timeoutMs] */
export async function loadVocabulary(site = '', language = current.language, timeoutMs = undefined) {
  const address = path`/vocabulary?site=${site}&language=${language}`;
  if (address !== loaded.address || Date.now() - loaded.at > KEPT_MS) {
    const fresh = await ask('GET', address, undefined, timeoutMs);
    loaded = { address, at: Date.now(), vocabulary: fresh };
    for (const [id, own] of Object.entries(fresh.sites)) conventions.set(id, own);
  }
  return loaded.vocabulary;
}

/** A text as a query writes it. @param {string} text */
export const literal = text => `'${text.replace(/['\\]/g, '\\$&')}'`;

/** Does a template's pattern select the id? A box's twin needs a pattern for boxes. @param {Template} template @param {{ deviceId: string, site: string }} twin */
export function matchesId({ id }, { deviceId, site }) {
  const [before, after] = (id ?? '*').replace('{site}', site).split('*');
  return deviceId.endsWith(`@${site}`) === Boolean(id?.endsWith('@{site}'))
    && (after === undefined ? deviceId === before : deviceId.startsWith(before) && deviceId.slice(before.length).endsWith(after));
}

/** Loads the vocabulary, and the titles and descriptions of some devices. After a failure, ids are shown. @param {(string | null | undefined)[]} ids @param {string} [site] */
export async function loadDevices(ids, site) {
  try {
    const from = await loadVocabulary(site, current.language, OPTIONAL_TIMEOUT_MS);
    const literals = [...new Set(ids)].flatMap(id => id && devices.get(id)?.from !== from ? literal(id) : []);
    while (literals.length) {
      let list = literals.pop() ?? '';
      while (literals.length && list.length < IDS_CHARS_MAX) list += `,${literals.pop()}`;
      await describe(`${site ? `site = '${site}' AND ` : ''}deviceId IN [${list}]`, from);
    }
  } catch (refusal) {
    if (!(refusal instanceof Refusal)) throw refusal;
  }
}

/** @param {string} condition @param {Vocabulary} from */
async function describe(condition, from) {
  /** @returns {Promise<{ deviceId: string, site: string, title: unknown }[]>} */
  const select = async (more = '') => (await ask('POST', '/query?partial=true',
    { query: `SELECT deviceId, site, tags.title AS title FROM devices WHERE ${condition}${more}`, limit: 1_000 }, OPTIONAL_TIMEOUT_MS)).items;
  const twins = await select(), found = new Map(twins.map(({ deviceId, title }) => [deviceId, { title, properties: /** @type {Descriptions} */ ({}), from }]));
  for (const template of from.templates.filter(one => twins.some(twin => matchesId(one, twin)))) {
    for (const twin of (template.condition ? await select(` AND (${template.condition})`) : twins).filter(one => matchesId(template, one))) {
      const own = found.get(twin.deviceId)?.properties ?? {};
      for (const [name, description] of Object.entries(template.properties)) own[name] = { ...description, ...own[name] };
    }
  }
  for (const [id, device] of found) devices.set(id, device);
}

/** A device's title, or else its id. @param {string} id @param {unknown} [title] By default as it was loaded. */
export const deviceTitle = (id, title = devices.get(id)?.title) => typeof title === 'string' && title || id;

/** @param {string | null} id */
export const descriptionsOf = id => devices.get(id ?? '')?.properties ?? {};
