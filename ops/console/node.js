// Requests to the node that served this page. Addresses are relative, so that a reverse proxy may serve the console under any path.
import { t } from './words.js';

const SCOPES = ['read', 'steer', 'operate'];
/** Longer than a node waits for a failover. */
const ANSWER_TIMEOUT_MS = 15_000;
/** Longer than the node takes to check an edit against all twins. */
export const EDIT_TIMEOUT_MS = 70_000;
/** Responses are not cached, and the token follows no redirect. @type {RequestInit} */
const PRIVATE = { cache: 'no-store', credentials: 'same-origin', redirect: 'manual' };

/** A token that is in this module's memory only; '': the session cookie authenticates. */
let secret = '';
/** @type {import('./types.d.ts').Token | null} */
let token = null;

/** Why a request failed. */
export class Refusal extends Error {
  /** @param {number} status 0: there was no response. @param {string} code @param {string} detail @param {string} [pointer] */
  constructor(status, code, detail, pointer) {
    super(detail);
    this.status = status;
    this.code = code;
    this.pointer = pointer;
  }

  /** A retry may succeed. */
  get isPassing() {
    return this.status === 0 || this.status === 429 || this.status >= 502;
  }

  /** The node does not accept the token. The status cannot tell: a proxy sends 401 too, and behind basic authentication a node sends 403. */
  get isSignedOut() {
    return ['unauthorized', 'token-expired', 'no-role'].includes(this.code);
  }
}

/** `Authorization` is left to a proxy. The header also proves that the request is not forged by another site. @param {string} bearer */
const authentication = bearer => ({ 'Twinmesh-Console': bearer ? `Bearer ${bearer}` : 'session' });

/**
 * Sends a request below api/v1 and reads its response as JSON. The body is sent as JSON, a `Blob` as it is.
 * @param {string} method @param {string} path @param {unknown} [body] @param {number} [timeoutMs]
 * @returns {Promise<any>}
 */
export const ask = (method, path, body, timeoutMs) => send(method, `api/v1${path}`, authentication(secret), body, timeoutMs);

/**
 * @param {string} method @param {string} address @param {Record<string, string>} headers @param {unknown} [body] @param {number} [timeoutMs]
 * @returns {Promise<any>}
 */
async function send(method, address, headers, body, timeoutMs = ANSWER_TIMEOUT_MS) {
  if (body !== undefined) headers['Content-Type'] = body instanceof Blob ? body.type : 'application/json';
  // With a key, nodes retry a change whose response was lost. `crypto.randomUUID` is missing over plain HTTP.
  if (method === 'PATCH') headers['Idempotency-Key'] = crypto.getRandomValues(new Uint32Array(4)).join('-');
  let answer, text;
  try {
    answer = await fetch(address, {
      method, headers, body: body === undefined || body instanceof Blob ? body : JSON.stringify(body),
      signal: AbortSignal.timeout(timeoutMs), ...PRIVATE,
    });
    text = await answer.text();
  } catch {
    throw new Refusal(0, 'unreachable', t('The node is not responding.'));
  }
  if (answer.ok) return answer.headers.get('Content-Type')?.startsWith('text/csv') ? text : text ? JSON.parse(text) : null;
  /** @type {{ code?: string, detail?: string, pointer?: string } | null} */
  let problem = null;
  try {
    problem = JSON.parse(text);
  } catch {
    // A proxy's error page.
  }
  const loss = /^loses-(\w+)$/.exec(problem?.code ?? '')?.[1];
  if (loss) return send(method, await withConsent(address, loss, problem?.detail ?? ''), headers, body, timeoutMs);
  const status = answer.type === 'opaqueredirect' ? 302 : answer.status;
  throw new Refusal(status, problem?.code ?? 'unknown', problem?.detail ?? proxyError(status), problem?.pointer);
}

/** Asks whether to accept a loss that the node has refused, and adds the consent to the address. @param {string} address @param {string} kind @param {string} detail */
async function withConsent(address, kind, detail) {
  const { confirm } = await import('./parts.js'), effects = detail.split('; ').slice(0, -1);
  const isAccepted = await new Promise(resolve => confirm(kind === 'coverage' ? t('Leave devices unwatched?') : t('Delete data for good?'), effects, t('Continue anyway'), () => resolve(true))
    .addEventListener('close', () => resolve(false)));
  if (!isAccepted) throw new Refusal(409, 'not-confirmed', t('Nothing was changed.'));

  const [route, query] = address.split('?'), parameters = new URLSearchParams(query);
  parameters.set('discard', [...parameters.getAll('discard'), kind].join());
  return `${route}?${parameters}`;
}

/** Explains an error without a problem body, which only a proxy sends. @param {number} status */
const proxyError = status => status === 413 ? 'The request exceeds the body size limit of the proxy in front of the node. Raise that limit (nginx: client_max_body_size).'
  : `The proxy in front of the node responded with HTTP ${status}.${[302, 401, 403].includes(status) ? ' Reload the page to sign in to the proxy.' : ''}`;

/**
 * Opens an event stream below api/v1, which resumes after `lastId` unless that is ''.
 * @param {string} path @param {string} lastId @param {AbortSignal} signal
 */
export async function observe(path, lastId, signal) {
  const headers = { ...authentication(secret), ...(lastId && { 'Last-Event-ID': lastId }) };
  const answer = await fetch(`api/v1${path}`, { headers, signal, ...PRIVATE });
  if (!answer.ok || !answer.body) throw new Refusal(answer.status, 'unknown', `The node responded with HTTP ${answer.status}.`);
  return answer.body;
}

/** @param {string} path */
export const get = path => ask('GET', path);

/** A PATCH that fails with 412 if the twin has changed since `etag`. @param {string} path @param {string} etag @param {unknown} body */
export const patchIfMatch = (path, etag, body) => send('PATCH', `api/v1${path}`, { ...authentication(secret), 'If-Match': `"${etag}"` }, body);

/** A PUT that fails with 412 if the twin exists. @param {string} path @param {unknown} body */
export const create = (path, body) => send('PUT', `api/v1${path}`, { ...authentication(secret), 'If-None-Match': '*' }, body);

/** Starts a change. Fails with 412 if a change with its id has started already. @param {object} plan */
export const startChange = plan => send('POST', 'api/v1/changes', { ...authentication(secret), 'If-None-Match': '*' }, plan, EDIT_TIMEOUT_MS);

/** Edits or deletes a definition. Fails with 412 unless it has this revision, or, without one, does not exist. @param {string} method @param {string} path @param {number | undefined} revision @param {unknown} [body] */
export const editDefinition = (method, path, revision, body) =>
  send(method, `api/v1${path}`, { ...authentication(secret), ...revision ? { 'If-Match': `"${revision}"` } : { 'If-None-Match': '*' } }, body, EDIT_TIMEOUT_MS);

/** Puts ids and names into a path. @param {TemplateStringsArray} texts @param {...string} values */
export const path = (texts, ...values) => String.raw({ raw: texts }, ...values.map(encodeURIComponent));

/** The token that is signed in; null: none. */
export const signedIn = () => token;

/** Does the token have at least this scope, in a store or else in all that it reads? @param {import('./types.d.ts').Scope} scope @param {string} [site] */
export const may = (scope, site = '') => token !== null && SCOPES.indexOf(token.scope) >= SCOPES.indexOf(scope) && (token.steerSites?.includes(site) ?? true);

/** Does the token reach only some stores? */
export const isLimited = () => Boolean(token?.site ?? token?.readSites);

/** The only store that the token reaches; undefined: it reaches several. */
export const ownStore = () => token?.site;

/** Signs in with a token, or for '' with the session cookie. @param {string} bearer */
export async function authenticate(bearer) {
  token = await send('GET', 'api/v1/token', authentication(bearer));
  secret = bearer;
}

/** Exchanges the code of a sign-in link for a console token. @param {string} code @returns {Promise<string>} */
export const exchange = async code => (await send('POST', 'console/token', authentication(''), { code })).token;

/** A request that needs no token. @param {string} method @param {string} step @param {unknown} [body] */
export const askSignIn = (method, step, body) => send(method, `sign-in/${step}`, authentication(''), body);

/** Reads an alarm by the code from its e-mail, and with a note acknowledges it. @param {URLSearchParams} alarm @param {string} code @param {string} [note] */
export const askByLink = (alarm, code, note) => send('POST', `alarm-link?${alarm}`, authentication(''), { code, note });

/** Forgets the token. */
export function forget() {
  secret = '';
  token = null;
}
