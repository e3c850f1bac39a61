// An OpenID Connect issuer over HTTPS on loopback, based on oidc-provider.

import { generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import https from "node:https";
import Provider from "oidc-provider";

import { port } from "./fleet.mjs";

export const CLIENT = { client_id: "shop", client_secret: "secret-of-this-test" };

/** Returns a new private key as a JWK. */
export function signingKey(kid, alg) {
  const [type, options] = alg === "RS256" ? ["rsa", { modulusLength: 2048 }] : ["ec", { namedCurve: "P-256" }];
  return { ...generateKeyPairSync(type, options).privateKey.export({ format: "jwk" }), kid, alg, use: "sig" };
}

export class Issuer {
  url = `https://127.0.0.1:${port(21)}`;
  /** The number of requests for the key set. */
  keyFetches = 0;
  /** The number of refresh tokens that were redeemed. Each works only once. */
  refreshes = 0;
  #tls;
  #server;
  #respond;
  #client;

  /** Writes its authority to `issuer-ca.pem`. `client` has further metadata of the only client. */
  constructor(fleet, client) {
    fleet.authority("issuer-ca");
    fleet.certificate("issuer", "issuer-ca", "subjectAltName=IP:127.0.0.1");
    const [ca, cert, key] = ["issuer-ca.pem", "issuer.pem", "issuer.key"].map((name) =>
      fs.readFileSync(fleet.file(name)),
    );
    this.#tls = { ca, cert, key };
    this.#client = { ...CLIENT, ...client };
  }

  /** Publishes `keys`, and signs with the first. Connections stay open. */
  useKeys(keys) {
    const provider = new Provider(this.url, configuration(this.#client, keys));
    provider.on("refresh_token.consumed", () => this.refreshes++);
    const respond = provider.callback();
    this.#respond = (request, response) =>
      request.url.startsWith("/interaction/") ? logIn(provider, request, response) : respond(request, response);
  }

  async start() {
    this.#server = https.createServer(this.#tls, (request, response) => {
      if (request.url === "/jwks") this.keyFetches++;
      this.#respond(request, response);
    });
    await once(this.#server.listen(port(21), "127.0.0.1"), "listening");
  }

  stop() {
    this.#server.close().closeAllConnections();
  }

  /** Obtains a JWT with the client credentials grant. */
  async token({ resource = "urn:shop:orders", scope = "orders:read" } = {}) {
    const headers = { "content-type": "application/x-www-form-urlencoded" };
    const auth = `${CLIENT.client_id}:${CLIENT.client_secret}`;
    const request = https.request(`${this.url}/token`, {
      method: "POST",
      ca: this.#tls.ca,
      agent: false,
      auth,
      headers,
    });
    request.end(new URLSearchParams({ grant_type: "client_credentials", resource, scope }).toString());
    const [response] = await once(request, "response");
    const body = Buffer.concat(await response.toArray()).toString();
    if (response.statusCode !== 200) throw new Error(`the issuer refused a token: ${body}`);
    return JSON.parse(body).access_token;
  }
}

function configuration(client, keys) {
  const { alg, kid } = keys[0];
  const scope = "orders:read orders:write";
  const getResourceServerInfo = (_, audience) => ({
    audience,
    scope,
    accessTokenFormat: "jwt",
    jwt: { sign: { alg, kid } },
  });
  const lifetimes = ["AccessToken", "ClientCredentials", "Grant", "IdToken", "Interaction", "RefreshToken", "Session"];
  return {
    clients: [{ ...client, id_token_signed_response_alg: alg }],
    jwks: { keys },
    cookies: { keys: ["cookies-of-this-test"] },
    claims: { email: ["email", "email_verified"] },
    conformIdTokenClaims: false,
    issueRefreshToken: (_, client) => client.grantTypeAllowed("refresh_token"),
    rotateRefreshToken: true,
    findAccount: (_, sub) => ({
      accountId: sub,
      claims: () => ({ sub, email: `${sub}@shop.test`, email_verified: true }),
    }),
    ttl: Object.fromEntries(lifetimes.map((name) => [name, 24 * 3600])),
    features: {
      clientCredentials: { enabled: true },
      devInteractions: { enabled: false },
      resourceIndicators: { enabled: true, getResourceServerInfo },
    },
  };
}

/** Replaces the login form: the user is `alice`, and she consents. */
async function logIn(provider, request, response) {
  const grant = new provider.Grant({ accountId: "alice", clientId: CLIENT.client_id });
  grant.addOIDCScope("openid email");
  const result = { login: { accountId: "alice" }, consent: { grantId: await grant.save() } };
  await provider.interactionFinished(request, response, result);
}
