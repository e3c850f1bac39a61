// oauth2-proxy as the external authorizer of a tenant, with oidc-provider as its issuer and curl as the browser.

import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import fs from "node:fs";
import { after, before, test } from "node:test";

import { curl } from "./curl.mjs";
import { Fleet, REGIONS, eventually, port } from "./fleet.mjs";
import { CLIENT, Issuer, signingKey } from "./issuer.mjs";

const fleet = new Fleet();
const callback = `https://app.shop.test:${fleet.ports("us-east").https}/oauth2/callback`;
const issuer = new Issuer(fleet, { redirect_uris: [callback] });
const SESSION = ["--cookie", "cookies.txt"];

before(async () => {
  issuer.useKeys([signingKey("first", "RS256")]);
  await issuer.start();
  const flags = {
    provider: "oidc",
    "oidc-issuer-url": issuer.url,
    "provider-ca-file": "issuer-ca.pem",
    "client-id": CLIENT.client_id,
    "client-secret": CLIENT.client_secret,
    "code-challenge-method": "S256",
    scope: "openid email",
    "email-domain": "shop.test",
    "redirect-url": callback,
    "cookie-secret": randomBytes(16).toString("hex"),
    "http-address": `127.0.0.1:${port(23)}`,
    "set-xauthrequest": true,
  };
  fleet.spawn(
    "authorizer",
    "oauth2-proxy",
    Object.entries(flags).map(([name, value]) => `--${name}=${value}`),
  );
  fleet.tenant(
    "app",
    `ask = { pool = "auth", path = "/oauth2/auth", headers = ["x-auth-request-user"] }
    route = [{ path_prefix = "/oauth2", ask = false }]
    content = [{ path_prefix = "/oauth2", pool = "auth" }]
    named_pools.auth.eu-central.backends = ["127.0.0.1:${port(23)}"]`,
  );
  await fleet.start();
  await eventually("oauth2-proxy is ready", async () => (await fetch(`http://127.0.0.1:${port(23)}/ping`)).ok);
});

after(async () => {
  issuer.stop();
  await fleet.stop();
});

/** Returns the status, and the headers that the backend has received, if any. */
async function send(region, ...args) {
  const id = randomUUID();
  const { status } = await curl(
    fleet,
    { region, tenant: "app", path: "/orders" },
    "--header",
    `x-test-id: ${id}`,
    ...args,
  );
  return [status, fleet.received.get(id)];
}

test("a request without a session is refused, even if it names a user", async () => {
  for (const region of REGIONS) {
    for (const args of [[], ["--header", "x-auth-request-user: alice"], ["--cookie", "_oauth2_proxy=forged"]]) {
      assert.deepEqual(await send(region, ...args), [401, undefined]);
    }
  }
});

test("a login through the gateway ends at the protected page", async () => {
  fs.appendFileSync(fleet.file("ca.pem"), fs.readFileSync(fleet.file("issuer-ca.pem")));
  const login = { region: "us-east", tenant: "app", path: "/oauth2/start?rd=/orders" };
  const { status, body } = await curl(fleet, login, "--location", "--cookie-jar", "cookies.txt");
  assert.equal(status, 200, body);
  assert.equal(JSON.parse(body)["x-auth-request-user"], "alice");
});

test("the backend gets only the listed header, and only from the authorizer", async () => {
  const spoofed = ["--header", "x-auth-request-user: root", "--header", "x_auth_request_user: root"];
  for (const region of REGIONS) {
    for (const version of ["--http1.1", "--http2"]) {
      const [status, headers] = await send(region, version, ...SESSION, ...spoofed, "--data", "amount=1");
      const identity = Object.entries(headers ?? {}).filter(([name]) => /^x.auth/.test(name));
      assert.deepEqual([status, identity], [200, [["x-auth-request-user", "alice"]]]);
      assert.equal(headers["content-length"], "8");
    }
  }
});

test("without the authorizer, requests are refused", async () => {
  await fleet.kill("authorizer");
  for (const region of REGIONS) {
    const [status, headers] = await send(region, ...SESSION);
    assert.ok(status >= 500 && headers === undefined, `${status}`);
  }
});
