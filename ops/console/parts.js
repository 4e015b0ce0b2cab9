// Pieces that all screens share. Users' text only ever becomes text nodes, never markup.
import { localTime, number, t } from './words.js';

/** @typedef {import('./types.d.ts').Child} Child */

const HANDLERS = /** @type {const} */ (['onclick', 'oninput', 'onsubmit', 'onkeydown', 'onpointermove', 'onpointerleave']);

/** What can be put into an element: no nothing, and no lists. @param {Child[]} children @returns {Node[]} */
export const nodes = children => /** @type {any[]} */ (children).flat(9).filter(child => child != null && child !== false)
  .map(child => child instanceof Node ? child : isolated(String(child)));

const BIDI_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;
const RIGHT_TO_LEFT = /[\u0590-\u08ff\u200f\ufb1d-\ufdff\ufe70-\ufefc\u{10800}-\u{10fff}\u{1e800}-\u{1efff}]/u;

/** A text that cannot reorder its neighbours. Controls such as U+202E are dropped, because error messages embed users' text. @param {string} text */
function isolated(text) {
  const node = document.createTextNode(text.replace(BIDI_CONTROLS, ''));
  return RIGHT_TO_LEFT.test(text) ? h('bdi', node) : node;
}

/** Replaces an element's content. Use it instead of `textContent`, which isolates nothing. @param {Element} element @param {...Child} text */
export const setText = (element, ...text) => element.replaceChildren(...nodes(text).filter(node => node.textContent));

/** @param {string} space */
const builder = space =>
  /** Makes an element. Attributes that are null or false are left out. @param {string} tag @param {...any} rest @returns {any} */
  (tag, ...rest) => {
    const element = /** @type {any} */ (document.createElementNS(space, tag));
    const hasAttributes = rest[0] && Object.getPrototypeOf(rest[0]) === Object.prototype;
    for (const [key, value] of Object.entries(hasAttributes ? rest.shift() : {})) {
      if (value == null || value === false) continue;
      // As a property, so that `update` can hand it on.
      if (key.startsWith('on')) element[key] = value;
      else if (key === 'title' || key === 'aria-label') element.setAttribute(key, String(value).replace(BIDI_CONTROLS, ''));
      else element.setAttribute(key, value === true ? '' : String(value));
    }
    // The content of a text area is a value, which must stay as it is.
    element.append(...tag === 'textarea' ? rest : nodes(rest));
    return element;
  };
export const h = builder('http://www.w3.org/1999/xhtml');
export const s = builder('http://www.w3.org/2000/svg');

/**
 * Makes what is shown like what is new and leaves alone what is the same: focus, selection, scrolling and open details stay.
 * A form with `data-own` belongs to who fills it in, and stays as it is.
 * @param {any} shown @param {any} next
 */
export function update(shown, next) {
  if (shown.nodeName !== next.nodeName || shown.id !== next.id) return shown.replaceWith(next);
  if (shown.nodeType === Node.TEXT_NODE) {
    if (shown.data !== next.data) shown.data = next.data;
    return;
  }
  if (shown.dataset.own !== undefined) return;
  for (const { name } of [...shown.attributes]) if (!next.hasAttribute(name) && name !== 'open') shown.removeAttribute(name);
  for (const { name, value } of next.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  for (const handler of HANDLERS) shown[handler] = next[handler];
  updateChildren(shown, [...next.childNodes]);
}

/** @param {Element} parent @param {Node[]} next */
export function updateChildren(parent, next) {
  const shown = [...parent.childNodes];
  next.forEach((child, at) => (at < shown.length ? update(shown[at], child) : parent.append(child)));
  for (const child of shown.slice(next.length)) child.remove();
}

/** @param {number} n */
export const count = n => number(n);
/** @param {number} n @param {string} one @param {string} [more] */
export const many = (n, one, more = `${one}s`) => `${count(n)} ${n === 1 ? one : more}`;
/** Rounds down, so that 100 % means all. @param {number} part @param {number} all */
export const percent = (part, all) => `${number(Math.floor((part / all) * 1000) / 10, 1)} %`;

export const DAY = /** @type {const} */ ({ day: 'numeric', month: 'short' });
const HALF_YEAR_MS = 182 * 86_400_000;
/** A time for people: with the day unless that is today, and with the year if it is far from now. @param {string | number | Date} time @param {string} [site] */
export function when(time, site) {
  const at = new Date(time), isFar = Math.abs(at.getTime() - Date.now()) > HALF_YEAR_MS;
  const isToday = !isFar && localTime(at, DAY, site) === localTime(Date.now(), DAY, site);
  return localTime(at, { ...!isToday && DAY, ...isFar && { year: 'numeric' }, hour: '2-digit', minute: '2-digit' }, site);
}

/** How long ago something was, or when if that is more than a day. @param {string} time @param {number} now */
export function age(time, now) {
  const minutes = Math.floor((now - Date.parse(time)) / 60_000);
  return minutes < 1 ? t('just now') : minutes < 60 ? t('{count} min ago', { count: minutes }) : minutes < 24 * 60 ? t('{count} h ago', { count: Math.floor(minutes / 60) }) : when(time);
}

/** The address of a screen. @param {string} screen @param {...string} ids */
export const to = (screen, ...ids) => `#/${[screen, ...ids.map(encodeURIComponent)].join('/')}`;
/** @param {string} href @param {...Child} text */
export const link = (href, ...text) => h('a', { href }, ...text);

/** A number that leads to what it counts, unless that is nothing. @param {number} n @param {string} href @param {string} [text] */
export const counted = (n, href, text = count(n)) => n ? link(href, text) : text;

/** The address of a question's answer. @param {string} question */
export const asked = question => `#/ask?q=${encodeURIComponent(question)}`;

// Squares are stores, circles are properties, diamonds are nodes: each state has a shape of its own.
const box = 'M1 1h14v14H1z', ring = 'M8 2a6 6 0 1 0 0 12A6 6 0 1 0 8 2z';
/** @type {Record<string, string[][]>} */
const marks = {
  fine: [['quiet', 'M4 4h8v8H4z']],
  cut: [['red', box], ['on-red', 'M4.5 4.5l7 7m0-7l-7 7']],
  alarm: [['red-line', 'M2 2h12v12H2z'], ['red-line', 'M8 4.5v4.2m0 1.6v1.7']],
  kept: [['red-line', 'M5.5 3v10M10.5 3v10']],
  blind: [['red-line', 'M2 2h12v12H2z'], ['red-line', 'M4.5 11.5l7-7']],
  dead: [['red-line', 'M2 2h12v12H2z'], ['red-line', 'M5.5 5.5l5 5m0-5l-5 5']],
  probe: [['red-line', 'M2 2h12v12H2z'], ['red-line', 'M4.5 8h2.3m2.4 0h2.3']],
  box: [['yellow', box], ['on-yellow', 'M8 3.8v5m0 1.6v1.8']],
  unregistered: [['yellow', box], ['on-yellow', 'M8 4v8M4 8h8']],
  refused: [['yellow', box], ['on-yellow', 'M4.5 11.5l7-7']],
  late: [['yellow', box], ['on-yellow', 'M8 3.8v4.7h3.4']],
  silent: [['yellow', box], ['on-yellow', 'M5 5l6 6m0-6l-6 6']],
  unshared: [['yellow', box], ['on-yellow', 'M5 4v8M8 4v8M11 4v8']],
  backlog: [['yellow', box], ['on-yellow', 'M4 5h8M4 8h8M4 11h8']],
  pending: [['line', ring]],
  delivered: [['line', ring], ['ink', 'M8 2a6 6 0 0 0 0 12z']],
  applied: [['ink', ring], ['line', ring]],
  rejected: [['red-line', ring], ['red-line', 'M5.5 5.5l5 5m0-5l-5 5']],
  failed: [['red-line', ring], ['red-line', 'M5 8h6']],
  planned: [['line', 'M8 3v10M3 8h10']],
  closed: [['line', 'M3 8h10']],
  archived: [['line', 'M3 5h10v8H3zM6 8h4']],
  unknown: [['line', ring], ['line', 'M5 8h6']],
  active: [['ink', 'M8 1l7 7-7 7-7-7z']],
  standby: [['line', 'M8 2.5L13.5 8 8 13.5 2.5 8z']],
  away: [['red-line', 'M8 2.5L13.5 8 8 13.5 2.5 8z'], ['red-line', 'M6 6l4 4m0-4l-4 4']],
  safe: [['line', 'M2.5 8.5l3.5 3.5 7.5-8']],
};
/** @param {string} kind */
export const mark = kind => s('svg', { class: 'mark', viewBox: '0 0 16 16', 'aria-hidden': 'true' },
  marks[kind].map(([look, d]) => s('path', { class: look, d })));
/** @param {string} kind @param {...Child} more */
export const state = (kind, ...more) => h('span', { class: 'state' }, mark(kind), h('span', kind, ...more));

/** @param {Child} title @param {...Child} content */
export const section = (title, ...content) => h('section', h('h2', title), ...content);
/** Content that opens on request, and stays open when the screen is drawn again. @param {string} id @param {string} title @param {...Child} content */
export const folded = (id, title, ...content) => h('details', { id, class: 'folded' }, h('summary', title), ...content);
/** The part of a screen that is for operators, and stays English. @param {boolean} isFolded @param {...Child} content */
export const technical = (isFolded, ...content) => isFolded ? folded('technical', t('Technical details'), h('div', { lang: 'en' }, ...content)) : h('div', { lang: 'en' }, ...content);
/**
 * A table. The first cell of a row names it.
 * @param {string} name @param {[Child, string?][]} columns Title and class. @param {Child[][]} rows
 */
export const table = (name, columns, rows) => h('table', { 'aria-label': name },
  h('thead', h('tr', columns.map(([title, look]) => h('th', { scope: 'col', class: look }, title)))),
  h('tbody', rows.map(row => h('tr', row.map((cell, at) =>
    h(at ? 'td' : 'th', { class: columns[at][1], scope: at ? null : 'row' }, cell))))));
/** Lets a table of any number of columns scroll sideways, by arrow keys too. @param {Element} wide */
export const scrolling = wide => h('div', { class: 'scrolls', role: 'group', tabindex: 0, 'aria-label': wide.getAttribute('aria-label') }, wide);
/** Like `scrolling`, but on a phone each row becomes a block of labelled cells. @param {HTMLTableElement} wide */
export function stacking(wide) {
  const [head, ...rows] = wide.rows;
  for (const row of rows) for (const cell of row.cells) cell.dataset.label = head.cells[cell.cellIndex].textContent ?? '';
  head.dataset.label = t('Sort by');
  wide.classList.add('stacks');
  return scrolling(wide);
}
/** @param {Child[][]} list Name and value. */
export const facts = list => h('dl', list.map(([name, ...value]) => h('div', h('dt', name), h('dd', ...value))));
/** An empty or a broken state: what is so, and what to do. @param {string} title @param {...Child} what */
export const notice = (title, ...what) => h('div', { class: 'notice' }, h('h2', title), what.map(one => one && h('p', one)));

/** Says something that happened, in view and to screen readers. @param {...Child} text */
export const say = (...text) => setText(/** @type {HTMLElement} */ (document.getElementById('said')), ...text);

/** Enables a button after its work, and gives it back the focus that it lost when it was disabled. @param {HTMLButtonElement} button */
export function enable(button) {
  button.disabled = false;
  if (document.activeElement === document.body) button.focus({ preventScroll: true });
}

/** Asks once, in words, what is about to happen. @param {string} title @param {string[]} what @param {string} yes @param {() => void} act */
export function confirm(title, what, yes, act) {
  const box = h('dialog', { 'aria-label': title }, h('h2', title), what.map(one => h('p', one)),
    h('form', { method: 'dialog' }, h('button', { class: 'main', onclick: act }, yes), ' ', h('button', { autofocus: true }, t('Go back'))));
  box.addEventListener('close', () => box.remove());
  document.body.append(box);
  box.showModal();
  return box;
}

/**
 * Asks for some values. The dialog stays open with the error if `act` fails.
 * @param {string} title @param {[string, Element][]} fields Label and control. @param {string} yes @param {() => Promise<unknown>} act
 */
export function dialog(title, fields, yes, act) {
  const wrong = h('p', { class: 'wrong', role: 'alert' }), save = h('button', { class: 'main' }, yes);
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    save.disabled = true;
    Promise.resolve().then(act).then(() => box.close(), error => setText(wrong, error.message)).finally(() => enable(save));
  };
  const box = h('dialog', { 'aria-label': title }, h('h2', title), h('form', { class: 'fields', onsubmit }, fields.map(([label, control]) => h('label', label, control)), wrong,
    h('div', { class: 'buttons' }, save, h('button', { type: 'button', onclick: () => box.close() }, t('Cancel')))));
  box.addEventListener('close', () => box.remove());
  document.body.append(box);
  box.showModal();
}

/** Parts of a whole as one bar, and in words for who cannot see it. @param {[string, number][]} parts Class and size. */
export function meter(parts) {
  const all = parts.reduce((sum, [, n]) => sum + n, 0);
  let x = 0;
  return s('svg', { class: 'meter', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', role: 'img', 'aria-label': parts.filter(([, n]) => n).map(([kind, n]) => `${kind}: ${count(n)}`).join(', ') },
    all > 0 && parts.map(([kind, n]) => {
      const width = n / all * 1000, from = x;
      x += width;
      return n > 0 && s('rect', { class: kind, x: from, y: 0, width, height: 10 });
    }));
}

/** Names the cells that a partial response lacks, if any. @param {import('./types.d.ts').MissingCell[] | undefined} cells @param {string} effect */
export const missingNotice = (cells, effect) => cells !== undefined && cells.length > 0
  && notice(`Unavailable: ${cells.map(cell => `cell ${cell.name}`).join(', ')}`, effect, ' ', link(to('cluster'), 'Check the cluster'));
