// A real OpenID provider: node provider.mjs SETTINGS.json. Any password signs in any of the accounts.

import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const library = createRequire(`${process.env.NODE_MODULES}/`).resolve("oidc-provider");
const { default: Provider } = await import(pathToFileURL(library));
const { issuer, certificate, key, clients, accounts } = JSON.parse(readFileSync(process.argv[2]));

const provider = new Provider(issuer, {
  clients,
  cookies: { keys: ["only for tests"] },
  pkce: { required: () => true },
  // The ID token has none of these, so they must be read from the user info.
  claims: { profile: ["name"], email: ["email"], groups: ["org", "roles", "groups"] },
  findAccount: (_, sub) => accounts[sub] && { accountId: sub, claims: () => ({ sub, ...accounts[sub] }) },
});
// Its own pages would load a font from another host.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body == "string") context.body = context.body.replace(/@import url\(.*?\);/g, "");
});
const { hostname, port } = new URL(issuer);
createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, provider.callback()).listen(port, hostname);
