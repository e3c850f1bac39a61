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
const issuer = new Issuer(fleet, { redirect_uris: [callback], grant_types: ["authorization_code", "refresh_token"] });
const SESSION = ["--cookie", "cookies.txt", "--cookie-jar", "cookies.txt"];
const BROWSER = ["--header", "accept: text/html"];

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
    "cookie-refresh": "1s",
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
    `ask = { pool = "auth", path = "/oauth2/auth", headers = ["x-auth-request-user"], sign_in = "/oauth2/start?rd=" }
    error_pages.4xx = "sorry.html"
    route = [
      { path_prefix = "/oauth2", ask = false, error_pages = false },
      { path_prefix = "/form", ask = { pool = "auth", path = "/" } },
    ]
    content = [{ path_prefix = "/oauth2", pool = "auth" }]
    named_pools.auth.eu-central.backends = ["127.0.0.1:${port(23)}"]`,
  );
  fs.writeFileSync(fleet.file("sorry.html"), "Sorry");
  await fleet.start((request, response) =>
    request.url === "/crash" ? request.destroy() : response.end(JSON.stringify({ url: request.url, ...request.headers })),
  );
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

test("the authorizer's own page is not replaced", async () => {
  for (const region of REGIONS) {
    const { status, body } = await curl(fleet, { region, tenant: "app", path: "/form" }, ...BROWSER);
    assert.equal(status, 403);
    assert.match(body, /Sign in with/);
  }
});

test("a browser without a session signs in and returns to its page", async () => {
  fs.appendFileSync(fleet.file("ca.pem"), fs.readFileSync(fleet.file("issuer-ca.pem")));
  const login = { region: "us-east", tenant: "app", path: "/orders/a%2Fb?page=2&q=a+b%26c" };
  const { status, body } = await curl(fleet, login, "--location", ...BROWSER, ...SESSION);
  assert.equal(status, 200, body);
  const { url, "x-auth-request-user": user } = JSON.parse(body);
  assert.deepEqual([url, user], [login.path, "alice"]);
});

test("a session outlives the rotation of its refresh token, also if the backend fails", async () => {
  for (const region of REGIONS) {
    for (const [path, expected] of [
      ["/orders", 200],
      ["/crash", 502],
      ["/orders", 200],
    ]) {
      const refreshes = issuer.refreshes;
      const statuses = new Set();
      await eventually("the session is refreshed", async () => {
        statuses.add((await curl(fleet, { region, tenant: "app", path }, ...SESSION)).status);
        return issuer.refreshes > refreshes;
      });
      assert.deepEqual([...statuses], [expected], `${region} ${path}`);
    }
  }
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
