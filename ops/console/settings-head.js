// The head of the pages under Settings, with the switch between them.
import { head, switcher } from './layout.js';
import { may } from './node.js';

const PAGES = { settings: 'Definitions', people: 'People and tokens', access: 'Audit log' };

/** @param {keyof typeof PAGES} page @param {string} title @param {import('./types.d.ts').Child} lead */
export const settingsHead = (page, title, lead) => head(title, lead, may('operate') && switcher('Settings', Object.entries(PAGES).map(([key, text]) => [`#/${key}`, text, key === page])));
