// Reads a price list as a spreadsheet saves it. The columns are those of `twinctl change start --from`.

/** A list that cannot be read; the message says what to do. */
export class ListError extends Error {}

const isId = (/** @type {string} */ name) => /^(id|deviceid|twinid)$/i.test(name);
const isHeader = (/** @type {string[]} */ cells) => cells.some(name => isId(name) || name.startsWith('tags.'));
/** Numbers by their decimal mark; the other mark may group thousands. With a leading zero it is a text, as article numbers are. */
const NUMBERS = { '.': /^-?(0|[1-9]\d*|[1-9]\d{0,2}(,\d{3})+)(\.\d+)?$/, ',': /^-?(0|[1-9]\d*|[1-9]\d{0,2}(\.\d{3})+)(,\d+)?$/ };
/** What a spreadsheet shows in the place of a value: an error, or a long number that it has rounded. */
const SPOILT = /^#([A-Z/0]+[!?]|N\/A|NV|#+)$|^\d[.,]\d+E\+\d\d$/;

/** UTF-16 with its mark, UTF-8, or else what Windows writes in the West. @param {Uint8Array} bytes */
function decoded(bytes) {
  const encoding = bytes[0] === 0xff && bytes[1] === 0xfe ? 'utf-16le' : bytes[0] === 0xfe && bytes[1] === 0xff ? 'utf-16be' : 'utf-8';
  try {
    return new TextDecoder(encoding, { fatal: true }).decode(bytes);
  } catch {
    return new TextDecoder('windows-1252').decode(bytes);
  }
}

/** The rows that are not empty, each with the line on which it begins. @param {string} text @param {string} separator */
function split(text, separator) {
  const cell = new RegExp(`(?: *"([^"]*(?:""[^"]*)*)" *|([^${separator}\\r\\n]*))(${separator}|\\r\\n?|\\n|$)`, 'y');
  const rows = [];
  for (let line = 1; cell.lastIndex < text.length;) {
    const row = { line, cells: /** @type {string[]} */ ([]) };
    for (let end = separator; end === separator;) {
      const [whole, quoted, bare, behind] = /** @type {RegExpExecArray} */ (cell.exec(text));
      row.cells.push((quoted?.replaceAll('""', '"') ?? bare).trim());
      line += whole.match(/\r\n?|\n/g)?.length ?? 0;
      end = behind;
    }
    if (row.cells.some(Boolean)) rows.push(row);
  }
  return rows;
}

/** The decimal mark of these cells. @param {string[]} cells @returns {'.' | ','} */
function decimalOf(cells) {
  const only = (/** @type {'.' | ','} */ mark, /** @type {'.' | ','} */ other) => cells.find(cell => NUMBERS[mark].test(cell) && !NUMBERS[other].test(cell));
  const point = only('.', ','), comma = only(',', '.'), open = cells.find(cell => NUMBERS['.'].test(cell) && /[.,]/.test(cell));
  if (point && comma) throw new ListError(`${point} has a decimal point and ${comma} a comma. Say below which it is.`);
  if (!point && !comma && open) throw new ListError(`${open} is one number with a decimal point and another one with a comma. Say below which it is.`);
  return comma ? ',' : '.';
}

/** @param {string} cell @param {'.' | ','} decimal */
function valueOf(cell, decimal) {
  if (/^(true|false)$/i.test(cell)) return cell.toLowerCase() === 'true';
  const number = NUMBERS[decimal].test(cell) ? Number(cell.replaceAll(decimal === '.' ? ',' : '.', '').replace(',', '.')) : NaN;
  return Math.abs(number) < 2 ** 52 ? number : cell;
}

/** The place of a column's values: `unit.per` is `per` in `unit` of `desired`. @param {string} column */
const placeOf = column => /^(tags|desired)\./.test(column) ? column : `desired.${column}`;

/** Sets the value of a column. @param {Record<string, any>} values @param {string} column @param {unknown} value */
function put(values, column, value) {
  const keys = placeOf(column).split('.'), last = /** @type {string} */ (keys.pop());
  const parent = keys.reduce((at, key) => at[key] ??= Object.create(null), values);
  parent[last] = value;
}

/**
 * @param {Uint8Array} bytes @param {'.' | ',' | ''} mark The decimal mark; '': the numbers tell.
 * @returns {{ keys: string[], rows: { line: number, key: string[], values: Record<string, any> }[] }} `keys`: the fields that find a row's twins.
 */
export function readPriceTable(bytes, mark) {
  const text = decoded(bytes);
  const table = [';', '\t', ','].map(separator => split(text, separator)).find(rows => rows.find(row => isHeader(row.cells))?.cells[1] !== undefined);
  if (!table) throw new ListError('No line names the columns: id, or site and a tag such as tags.sku, and then the values. Save the sheet as CSV.');
  const [{ cells: names }, ...rows] = table.slice(table.findIndex(row => isHeader(row.cells)));
  const finds = (/** @type {string} */ name) => names.some(isId) ? isId(name) : name === 'site' || name.startsWith('tags.');
  const keys = names.filter(finds), columns = names.filter(name => name && !finds(name));
  const twice = names.find((name, at) => name && names.some((other, to) => to !== at && (`${placeOf(other)}.`.startsWith(`${placeOf(name)}.`) || isId(other) && isId(name))));
  if (twice) throw new ListError(`Two columns are for ${twice}. Take one out.`);
  if (!columns.length) throw new ListError('It has no column of values, such as price.');
  for (const { line, cells } of rows) {
    if (cells.slice(names.length).some(Boolean)) throw new ListError(`Line ${line} has more cells than there are columns. A number with a comma stands in quotes where commas part the cells.`);
    const spoilt = cells.find(cell => SPOILT.test(cell));
    if (spoilt) throw new ListError(`Line ${line}: ${spoilt} is what a spreadsheet shows in the place of a value. Mend it there, and save anew.`);
  }
  const of = (/** @type {string[]} */ cells, /** @type {string} */ name) => cells[names.indexOf(name)] ?? '';
  const decimal = mark || decimalOf(rows.flatMap(({ cells }) => columns.map(name => of(cells, name))));
  return {
    keys: keys.map(name => isId(name) ? 'deviceId' : name),
    // An empty cell leaves a value as it is.
    rows: rows.filter(({ cells }) => columns.some(name => of(cells, name))).map(({ line, cells }) => {
      const values = {};
      for (const name of columns) if (of(cells, name)) put(values, name, valueOf(of(cells, name), decimal));
      return { line, key: keys.map(name => of(cells, name)), values };
    }),
  };
}
