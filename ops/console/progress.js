// How far a device has followed what is desired.

/** `$version` and `$metadata` of a section are no properties. @param {Record<string, any>} section */
export const plain = section => Object.fromEntries(Object.entries(section).filter(([key]) => !key.startsWith('$')));

/**
 * Every property that is desired, with its state.
 * @param {import('./types.d.ts').Twin} twin
 */
export const convergence = twin => Object.entries(twin.convergence).map(([pointer, progress]) => ({ pointer, ...progress }));

/** The keys of a JSON pointer. @param {string} pointer */
export const keys = pointer => pointer.split('/').slice(1).map(key => key.replaceAll('~1', '/').replaceAll('~0', '~'));

/** When a desired property was set, in milliseconds. @param {import('./types.d.ts').Twin} twin @param {string} pointer */
export const setAt = (twin, pointer) => Date.parse(keys(pointer).reduce((at, key) => at?.[key], twin.properties.desired.$metadata)?.$lastUpdated);

/** @param {string} key */
const escaped = key => key.replaceAll('~', '~0').replaceAll('/', '~1');

/**
 * The properties of a section by JSON pointer: whatever is no object, and objects without members.
 * @param {Record<string, any>} section @param {string} [at] @param {Map<string, unknown>} [found]
 */
export function properties(section, at = '', found = new Map()) {
  for (const [key, value] of Object.entries(section)) {
    const pointer = `${at}/${escaped(key)}`;
    if (value !== null && typeof value === 'object' && !Array.isArray(value) && Object.keys(value).length) properties(value, pointer, found);
    else found.set(pointer, value);
  }
  return found;
}
