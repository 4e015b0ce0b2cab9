// An OpenID Connect provider over TLS, by the package oidc-provider. It prints its port, and reads the client's redirect URI.
// Any login name is accepted without a password. The names wrong-state and used-code corrupt the redirect to the client.
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import { createInterface } from 'node:readline';
import { once } from 'node:events';
import { createRequire } from 'node:module';

const [packages, certificate, key] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${packages}/`).resolve('oidc-provider'));
const PEOPLE = {
  manager: { email: 'manager@chain.example', email_verified: true, groups: ['store-kassel'] },
  area: { email: 'area@chain.example', email_verified: true },
  impostor: { email: 'area@chain.example', email_verified: false },
};

const server = createServer({ cert: readFileSync(certificate), key: readFileSync(key) }).listen(0, '127.0.0.1');
await once(server, 'listening');
console.log(server.address().port);
const input = createInterface({ input: process.stdin }).on('close', () => process.exit());
const [redirectUri] = await once(input, 'line');

const provider = new Provider(`https://localhost:${server.address().port}`, {
  clients: [{ client_id: 'twinmesh', client_secret: 'a secret: 100% & more', redirect_uris: [redirectUri] }],
  claims: { email: ['email', 'email_verified'], profile: ['groups'] },
  features: { devInteractions: { enabled: false } },
  pkce: { required: () => true },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...PEOPLE[sub] ?? PEOPLE.manager }) }),
});

let login, usedCode;
provider.use(async (context, next) => {
  if (context.path.startsWith('/interaction/')) {
    login = context.query.login;
    if (!login) return context.body = '<!doctype html><form><input id="login" name="login"></form>';
    const grant = new provider.Grant({ accountId: login, clientId: 'twinmesh' });
    grant.addOIDCScope('openid email profile');
    return context.redirect(await provider.interactionResult(context.req, context.res, { login: { accountId: login }, consent: { grantId: await grant.save() } }));
  }
  await next();
  if (!context.response.get('location')?.startsWith(redirectUri)) return;
  const location = new URL(context.response.get('location'));
  if (login === 'wrong-state') location.searchParams.set('state', 'another');
  else if (login === 'used-code') location.searchParams.set('code', usedCode);
  else usedCode = location.searchParams.get('code');
  context.redirect(location.href);
});
server.on('request', provider.callback());
console.log('ready');
