// Remembers what the columns of a price list were used as, for the next list with the same headers.

const STORAGE_KEY = 'twinmesh-list-columns';
/** Each may cost a preview of a list whose headers are not known yet. */
const KEPT_MAX = 5;
/** Roles only. A column's type or decimal mark resolves a doubt about one file, and would hide those about the next. */
const ROLE = /^column .+=(id|site|ignore|(tags|desired)\..+)$/;

/** @typedef {{ headers: string, options: string[] }} Choice @typedef {{ header: string }[]} Columns */

/** @param {Columns} columns */
const headersOf = columns => JSON.stringify(columns.map(column => column.header));

/** The choices for these columns, or all if there are none, the latest first. @param {Columns} columns @returns {Choice[]} */
export function remembered(columns) {
  try {
    return JSON.parse(localStorage[STORAGE_KEY]).filter((/** @type {Choice} */ one) => !columns.length || one.headers === headersOf(columns));
  } catch {
    return [];
  }
}

/** @param {Columns} columns @param {string} text The options, one per line. */
export function remember(columns, text) {
  const choice = { headers: headersOf(columns), options: text.split('\n').map(line => line.trim()).filter(line => ROLE.test(line)) };
  const others = remembered([]).filter(one => one.headers !== choice.headers);
  try {
    localStorage[STORAGE_KEY] = JSON.stringify([...choice.options.length ? [choice] : [], ...others].slice(0, KEPT_MAX));
  } catch {
    // The browser allows no storage.
  }
}
