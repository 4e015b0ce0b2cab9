// The session: a console token or a person's session in an HttpOnly cookie, which survives a reload. An admin token is never stored.
import { Refusal, ask, authenticate, exchange, forget, signedIn } from './node.js';

/** Longer than a failover takes. */
const RESUME_MS = 10_000;
const RETRY_MS = 1_000;

const isSession = () => signedIn()?.consoleOf || signedIn()?.person;

/**
 * Signs in, and starts a session. If that fails, as on a full disk or without cookies, the token stays in memory.
 * @param {string} bearer @returns {Promise<string>} A warning, or ''.
 */
export async function signIn(bearer) {
  await authenticate(bearer);
  try {
    if (!isSession()) await authenticate(bearer = await exchange((await ask('POST', '/console:invite')).code));
    const name = signedIn()?.name;
    await ask('POST', `/console:signIn?plainHttp=${location.protocol === 'http:'}`);
    await authenticate('');
    // A page over HTTP cannot replace a cookie that was set over HTTPS.
    if (signedIn()?.name === name) return '';
    await authenticate(bearer);
  } catch (refusal) {
    if (!(refusal instanceof Refusal)) throw refusal;
  }
  return 'No session could be started, so reloading the page will sign you out.';
}

/** Resumes the session, if the browser has one. @returns {Promise<string>} Why that is unknown, or ''. */
export async function resume() {
  for (const deadline = Date.now() + RESUME_MS; ; await new Promise(resolve => setTimeout(resolve, RETRY_MS))) {
    try {
      await authenticate('');
      return '';
    } catch (refusal) {
      if (!(refusal instanceof Refusal)) throw refusal;
      if (!refusal.isPassing || Date.now() > deadline) return refusal.isSignedOut ? '' : refusal.message;
    }
  }
}

/** Ends the session. Fails if the node could not revoke it, since the cookie would then still sign in. */
export async function signOut() {
  if (isSession()) {
    await ask('POST', '/console:signOut').catch(refusal => refusal.isSignedOut || refusal.status === 404 || Promise.reject(refusal));
  }
  forget();
}
