// The rules of documents that can be told while somebody types. The node checks these and all others.

const INTEGER_MAX = 2 ** 52;

/** The first rule that a merge patch of `desired` breaks, in words; '': none that is known here. @param {string} text */
export function fault(text) {
  let patch;
  try {
    patch = JSON.parse(text);
  } catch {
    return 'Invalid JSON. Put names and strings in double quotes, as in {"price": 2.49}.';
  }
  if (patch === null || typeof patch !== 'object' || Array.isArray(patch)) return 'Enter a JSON object, such as {"price": 2.49}.';
  return Object.keys(patch).length ? broken(patch) : 'Enter at least one property.';
}

/** @param {unknown} value @returns {string} */
function broken(value) {
  if (Number.isInteger(value) && Math.abs(/** @type {number} */ (value)) > INTEGER_MAX) return `${value} exceeds the integer limit of 2^52. Use a string instead.`;
  if (value === null || typeof value !== 'object') return '';
  const odd = !Array.isArray(value) && Object.keys(value).find(key => /[.$ \p{Cc}]/u.test(key));
  if (odd) return `The name “${odd}” must not contain a dot, a $ or a space. Try “${odd.replace(/[.$ \p{Cc}]+/gu, '_')}”.`;
  return Object.values(value).map(broken).find(Boolean) ?? '';
}
