// CSV files, written as `twinctl query --csv` writes them.

/** A browser has started the download by then. */
const KEPT_MS = 60_000;

/** The rule of `csv_field` in twin-table-file: an apostrophe wherever a formula could begin, with any separator. @param {unknown} value */
function cell(value) {
  if (value == null || typeof value === 'number') return String(value ?? '');
  const text = (typeof value === 'string' ? value : JSON.stringify(value))
    .replace(/((?:^|[;|\t\r\n])(?:[^\P{White_Space}\t\r\n]|["'])*)([=+\-@＝＋－＠])/gu, "$1'$2").replace(/^(?='*[\t\r])/, "'");
  return /[,;\t|"\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/** Saves rows as a file. @param {string} name @param {unknown[][]} rows */
export const downloadCsv = (name, rows) => saveCsv(name, rows.map(row => `${row.map(cell).join(',')}\n`));

/** Excel needs the byte order mark to read UTF-8. @param {string} name @param {string[]} parts */
export function saveCsv(name, parts) {
  const href = URL.createObjectURL(new Blob(['\ufeff', ...parts], { type: 'text/csv' }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
}
