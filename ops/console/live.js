// The one event stream of a tab: what happens to the store or the device that is in view.
import { observe } from './node.js';

/** A node writes something every two seconds, so a stream that is silent for this long is broken. */
const SILENT_MS = 10_000;
/** A node resumes a stream within this time. Later it would send each alarm since, which no screen needs. */
const RESUMABLE_MS = 30_000;
const RETRY_MS_MIN = 1_000, RETRY_MS_MAX = 30_000;

/** @typedef {import('./types.d.ts').StreamEvent} StreamEvent */

/** The path that is followed, the id of its last event and when that came. They outlast a time in which the tab is hidden. */
let followed = '', lastId = '', lastAt = 0;
/** Ends the following; null: there is none. @type {AbortController | null} */
let following = null;
let isOpen = false;

/** Does a stream tell of changes at this moment? */
export const isLive = () => isOpen;

/** Closes the stream. The same path is resumed where it was left. */
export function unfollow() {
  following?.abort();
  following = null;
  isOpen = false;
}

/**
 * Follows the events below this path in place of any others, and comes back whenever the stream breaks. Beside the node's events `hear` gets a
 * `reset` where the stream began without a past, and where it broke.
 * @param {string} path @param {(event: StreamEvent) => void} hear
 */
export async function follow(path, hear) {
  if (following && path === followed) return;
  unfollow();
  if (path !== followed) lastId = '';
  followed = path;
  const { signal } = following = new AbortController();
  for (let pause = RETRY_MS_MIN; !signal.aborted; pause = Math.min(2 * pause, RETRY_MS_MAX)) {
    // Whatever is wrong shows when the screen asks.
    await read(path, signal, hear).catch(() => {});
    if (signal.aborted) return;
    if (isOpen) {
      isOpen = false;
      pause = RETRY_MS_MIN;
      hear({ kind: 'reset' });
    }
    await new Promise(resolve => setTimeout(resolve, pause));
  }
}

/** Reads one stream to its end. @param {string} path @param {AbortSignal} ended @param {(event: StreamEvent) => void} hear */
async function read(path, ended, hear) {
  const stream = new AbortController(), end = () => stream.abort();
  ended.addEventListener('abort', end, { signal: stream.signal });
  let silence = setTimeout(end, SILENT_MS), rest = '';
  if (Date.now() - lastAt > RESUMABLE_MS) lastId = '';
  try {
    const reader = (await observe(path, lastId, stream.signal)).pipeThrough(new TextDecoderStream()).getReader();
    if (ended.aborted) return;
    isOpen = true;
    if (!lastId) hear({ kind: 'reset' });
    for (let chunk = await reader.read(); !chunk.done && !ended.aborted; chunk = await reader.read()) {
      clearTimeout(silence);
      silence = setTimeout(end, SILENT_MS);
      lastAt = Date.now();
      const blocks = (rest + chunk.value).split('\n\n');
      rest = blocks.pop() ?? '';
      for (const block of blocks) {
        const field = (/** @type {string} */ name) => block.split('\n').find(line => line.startsWith(`${name}: `))?.slice(name.length + 2);
        const kind = field('event');
        lastId = field('id') ?? lastId;
        if (kind) hear({ kind: kind === 'lagged' ? 'reset' : kind, deviceId: JSON.parse(field('data') ?? '{}').deviceId });
      }
    }
  } finally {
    clearTimeout(silence);
    end();
  }
}
