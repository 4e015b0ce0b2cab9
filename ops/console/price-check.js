// Asks before a price changes by more than a factor of three, as when 1.19 is typed as 119.
const FACTOR_MAX = 3;

/** @param {string} property */
export const isPrice = property => /price/i.test(property);

/** The amount of a number, or of a text such as `1,99 €`; otherwise NaN. @param {unknown} value */
const amount = value => typeof value === 'number' ? value : Number.parseFloat(String(value).replace(/^\D+/, '').replace(',', '.'));

/** @param {unknown} before @param {unknown} after */
export const isJump = (before, after) => amount(after) > amount(before) * FACTOR_MAX || amount(before) > amount(after) * FACTOR_MAX;
