// The language, number format, time zone and temperature unit in which a screen is drawn. The catalogues are those of `twin-words`.

/** @typedef {import('./types.d.ts').Conventions} Conventions */

/** @type {Record<string, string>} */
export const LANGUAGES = { en: 'English', de: 'Deutsch', es: 'Español', zh: '简体中文' };
const STORAGE_KEY = 'twinmesh-preferences';
const CATALOGUE_TIMEOUT_MS = 15_000;

/** The person's choice. An empty one means the browser's language, and each store's unit. */
export const preferences = { language: '', unit: '' };
try {
  Object.assign(preferences, JSON.parse(localStorage[STORAGE_KEY]));
} catch {
  // Nothing is stored, or the browser allows no storage.
}

/** @param {typeof preferences} chosen */
export function choose(chosen) {
  Object.assign(preferences, chosen);
  try {
    localStorage[STORAGE_KEY] = JSON.stringify(preferences);
  } catch {
    // The choice lasts until the page is reloaded.
  }
}

/** The language of a locale such as de-AT, if it has a catalogue. @param {string | null | undefined} locale */
export const languageOf = locale => Object.keys(LANGUAGES).find(code => code === locale?.toLowerCase().split(/[-_]/)[0]);
export const ownLanguage = () => [preferences.language, ...navigator.languages].map(languageOf).find(Boolean) ?? 'en';

/** The browser's locale, unless another language is asked for. @param {string} wanted */
function localeOf(wanted) {
  const browser = navigator.language.match(/^[a-z]{2,3}(-[A-Z]{2})?/)?.[0] ?? 'en';
  return languageOf(wanted) && wanted !== languageOf(browser) ? wanted : browser;
}

/** The conventions of the screen that is shown. `site` is the store that it is about, if any. */
export const current = { language: 'en', locale: 'en', unit: '', site: '' };

/** Numbers follow the person also on an English screen, since 48,025 means 48 in much of the world. @param {string} language @param {string} [ofNumbers] */
export function useLanguage(language, ofNumbers = preferences.language) {
  Object.assign(current, { language, locale: localeOf(ofNumbers), unit: preferences.unit, site: '' });
  document.documentElement.lang = language;
}

/** @type {Record<string, Record<string, string | Record<string, string>>>} */
const catalogues = {};

/** Never fails: without its catalogue, a text stays English. @param {string} language */
export async function loadCatalogue(language) {
  catalogues[language] ??= await fetch(`console/${language}.json`, { signal: AbortSignal.timeout(CATALOGUE_TIMEOUT_MS) })
    .then(response => response.ok ? response.json() : undefined).catch(() => undefined);
}

/** Does the catalogue have an entry with this id? @param {string} id */
export const hasText = id => Object.hasOwn(catalogues[current.language] ?? {}, id);

/** Translates a sentence. The value `count` selects the plural form. @param {string} english @param {Record<string, unknown>} [values] */
export function t(english, values = {}) {
  const entry = catalogues[current.language]?.[english] ?? english;
  const text = typeof entry === 'string' ? entry : entry[new Intl.PluralRules(current.language).select(Number(values.count))] ?? entry.other;
  return text.replace(/\{(\w+)\}/g, (_, name) => typeof values[name] === 'number' ? number(values[name]) : String(values[name] ?? ''));
}

/** Formats by their options, since creating one is slow. @type {Record<string, any>} */
const formats = {};

/** @param {number} value @param {number} [decimals] By default up to six. @returns {string} */
export const number = (value, decimals) => (formats[`${current.locale} ${decimals}`]
  ??= new Intl.NumberFormat(current.locale, { minimumFractionDigits: decimals, maximumFractionDigits: decimals ?? 6, signDisplay: 'negative' })).format(value);

/** By site id. @type {Map<string, Conventions>} */
export const conventions = new Map();

/** A time in a store's zone, or else in the browser's. @param {number | Date} at @param {Intl.DateTimeFormatOptions} parts @returns {string} */
export function localTime(at, parts, site = current.site) {
  const locale = current.language === 'en' ? 'en-GB' : current.language, options = { timeZone: conventions.get(site)?.timeZone ?? undefined, ...parts };
  try {
    return (formats[JSON.stringify([locale, options])] ??= new Intl.DateTimeFormat(locale, options)).format(at);
  } catch {
    // The browser does not know the zone.
    return new Date(at).toLocaleString(locale, { ...parts, timeZoneName: 'short' });
  }
}

/** The unit in which a store's temperatures are shown; undefined: as they are stored. @param {string} site */
export const temperatureUnit = site => (current.unit || conventions.get(site)?.temperatureUnit)?.toUpperCase().match(/^°?([CF])$/)?.[1].padStart(2, '°');
