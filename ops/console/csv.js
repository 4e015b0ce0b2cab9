// CSV files, written as `twinctl query --csv` writes them.

/** A browser has started the download by then. */
const KEPT_MS = 60_000;

/** A text that a spreadsheet would run as a formula gets an apostrophe, and separators of other locales are quoted too. @param {unknown} value */
function cell(value) {
  const text = typeof value === 'string' ? value.replace(/^(?='*[=+\-@\t\r])/, "'") : value == null ? '' : JSON.stringify(value);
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
