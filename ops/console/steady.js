// Keeps a list's rows in their places while somebody uses the screen, so that a tap cannot land on another row.

/** Without any input for this long, nobody is about to tap. */
const IDLE_MS = 30_000;
let usedAt = Date.now();
for (const type of ['pointerdown', 'pointermove', 'keydown', 'scroll', 'hashchange']) addEventListener(type, () => { usedAt = Date.now(); }, { capture: true, passive: true });

/** The rows of each visit, in the order shown. @type {WeakMap<object, Map<string, any>>} */
let shown = new WeakMap();
document.addEventListener('visibilitychange', () => { shown = new WeakMap(); });

/**
 * Rows that were shown keep their order, and new ones follow. One that has left the list stays, with `isGone`.
 * @template {object} T @param {object} visit @param {T[]} sorted @param {(row: T) => string} keyOf @returns {(T & { isGone?: boolean })[]}
 */
export function steady(visit, sorted, keyOf) {
  const before = Date.now() - usedAt < IDLE_MS && shown.get(visit) || [];
  const rows = new Map([...before].map(([key, row]) => [key, { ...row, isGone: true }]));
  for (const row of sorted) rows.set(keyOf(row), row);
  shown.set(visit, rows);
  return [...rows.values()];
}
