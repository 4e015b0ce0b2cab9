// Asks the node that served this page. The token is in this module's memory and nowhere else.

const SCOPES = ['read', 'steer', 'operate'];
/** Longer than a node takes that waits for another one to take over. */
const ANSWER_TIMEOUT_MS = 15_000;
/** Nothing of a request stays in the browser, and its token goes to no other address. @type {RequestInit} */
const PRIVATE = { cache: 'no-store', credentials: 'omit', redirect: 'error' };

let secret = '';
/** @type {import('./types.d.ts').Token | null} */
let token = null;

/** Why a node did not do what it was asked for. */
export class Refusal extends Error {
  /** @param {number} status 0: there was no answer. @param {string} code @param {string} detail @param {string} [pointer] */
  constructor(status, code, detail, pointer) {
    super(detail);
    this.status = status;
    this.code = code;
    this.pointer = pointer;
  }

  /** Nobody said no: the same may be answered later. */
  get isPassing() {
    return this.status === 0 || this.status === 429 || this.status >= 502;
  }
}

/**
 * Sends a request below /api/v1 and reads its answer as JSON. The body is sent as JSON, a `Blob` as it is.
 * @param {string} method @param {string} path @param {unknown} [body] @param {number} [timeoutMs]
 * @returns {Promise<any>}
 */
export const ask = (method, path, body, timeoutMs) => send(method, `/api/v1${path}`, { Authorization: `Bearer ${secret}` }, body, timeoutMs);

/**
 * @param {string} method @param {string} address @param {Record<string, string>} headers @param {unknown} [body] @param {number} [timeoutMs]
 * @returns {Promise<any>}
 */
async function send(method, address, headers, body, timeoutMs = ANSWER_TIMEOUT_MS) {
  if (body !== undefined) headers['Content-Type'] = body instanceof Blob ? body.type : 'application/json';
  // With a key the nodes themselves send a change again whose answer was lost, and it takes effect once.
  if (method === 'PATCH') headers['Idempotency-Key'] = crypto.randomUUID();
  let answer, text;
  try {
    answer = await fetch(address, {
      method, headers, body: body === undefined || body instanceof Blob ? body : JSON.stringify(body),
      signal: AbortSignal.timeout(timeoutMs), ...PRIVATE,
    });
    text = await answer.text();
  } catch {
    throw new Refusal(0, 'unreachable', 'The node does not answer.');
  }
  if (answer.ok) return text ? JSON.parse(text) : null;
  /** @type {{ code?: string, detail?: string, pointer?: string }} */
  let problem = {};
  try {
    problem = JSON.parse(text);
  } catch {
    // A proxy in between says it in its own way.
  }
  throw new Refusal(answer.status, problem.code ?? 'unknown', problem.detail ?? `The node answered with ${answer.status}.`, problem.pointer);
}

/**
 * Opens a stream of events below /api/v1, which goes on behind the one with `lastId` unless that is ''.
 * @param {string} path @param {string} lastId @param {AbortSignal} signal
 */
export async function observe(path, lastId, signal) {
  const headers = { Authorization: `Bearer ${secret}`, ...(lastId && { 'Last-Event-ID': lastId }) };
  const answer = await fetch(`/api/v1${path}`, { headers, signal, ...PRIVATE });
  if (!answer.ok || !answer.body) throw new Refusal(answer.status, 'unknown', `The node answered with ${answer.status}.`);
  return answer.body;
}

/** @param {string} path */
export const get = path => ask('GET', path);

/** Puts ids and names into a path. @param {TemplateStringsArray} texts @param {...string} values */
export const path = (texts, ...values) => String.raw({ raw: texts }, ...values.map(encodeURIComponent));

/** Who is signed in; null: nobody. */
export const signedIn = () => token;

/** May the token do what needs this scope? @param {import('./types.d.ts').Scope} scope */
export const may = scope => token !== null && SCOPES.indexOf(token.scope) >= SCOPES.indexOf(scope);

/** The only store that the token reaches; undefined: it reaches all. */
export const ownStore = () => token?.site;

/** Signs in, if the node takes the token. @param {string} text */
export async function signIn(text) {
  secret = text;
  try {
    token = await get('/token');
  } catch (refusal) {
    signOut();
    throw refusal;
  }
}

/** Signs in with the code of a link, which the node exchanges for a token. @param {string} code */
export async function signInByCode(code) {
  const made = await send('POST', '/console/token', {}, { code });
  secret = made.token;
  token = made;
}

/** Forgets the token. */
export function signOut() {
  secret = '';
  token = null;
}
