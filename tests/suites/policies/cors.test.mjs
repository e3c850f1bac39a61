// CORS as Chromium enforces it: scripts of an allowed and of a foreign origin call a tenant at both nodes.

import assert from "node:assert/strict";
import { createHash, randomUUID } from "node:crypto";
import { after, before, test } from "node:test";
import { chromium } from "playwright-core";

import { Fleet, REGIONS, port } from "./fleet.mjs";

const KEY = "key-of-the-browser-test-0123456789abcdef";
const [APP, FOREIGN] = ["app", "foreign"].map((name) => `http://${name}.shop.test:${port(22)}`);
const BLOCKED = { isBlocked: true };

const fleet = new Fleet();
const received = [];
let browser, app, foreign;

before(async () => {
  fleet.tenant(
    "api",
    `access = "anyone"
    cors = { origins = ["${APP}"], credentials = true, expose = ["x-total"] }
    consumers.app.keys = ["${createHash("sha256").update(KEY).digest("hex")}"]
    route = [
      { path_prefix = "/private", access = "consumers" },
      { path_prefix = "/public", cors = { origins = ["*"] } },
      { path_prefix = "/old", respond = { redirect = "/new" } },
    ]`,
  );
  await fleet.serve(22, (_, response) =>
    response.writeHead(200, { "content-type": "text/html" }).end("<title>app</title>"),
  );
  await fleet.start(backend);
  const executablePath = fleet.run("sh", "-c", "command -v chromium").trim();
  const args = [
    "--host-resolver-rules=MAP *.shop.test 127.0.0.1, MAP * ~NOTFOUND",
    "--no-proxy-server",
    "--disable-quic",
  ];
  browser = await chromium.launch({ executablePath, args });
  [app, foreign] = [await browser.newPage(), await browser.newPage()];
  await Promise.all([app.goto(APP), foreign.goto(FOREIGN)]);
});

after(async () => {
  await browser?.close();
  await fleet.stop();
});

function backend(request, response) {
  received.push(`${request.method} ${request.url}`);
  response.setHeader("x-total", "42").setHeader("x-internal", "hidden");
  if (request.url.startsWith("/login")) response.setHeader("set-cookie", "session=alice; Path=/");
  if (request.url.startsWith("/permissive") && request.headers.origin) {
    response.setHeader("access-control-allow-origin", request.headers.origin);
    response
      .setHeader("access-control-allow-credentials", "true")
      .setHeader("access-control-expose-headers", "x-internal");
  }
  response.end(JSON.stringify({ path: request.url.split("?")[0], ...request.headers }));
}

/** Calls `fetch` in `page`. Returns what the script can read, and the methods that have reached the backend. */
async function call(page, region, path, options = {}) {
  const query = `?${randomUUID()}`;
  const url = `http://api.shop.test:${fleet.ports(region).http}${path}${query}`;
  const script = ([url, options]) =>
    fetch(url, options).then(
      async (response) => ({
        status: response.status,
        headers: Object.fromEntries(response.headers),
        body: await response.json(),
      }),
      () => ({ isBlocked: true }),
    );
  const seen = await page.evaluate(script, [url, options]);
  return [seen, received.filter((line) => line.endsWith(query)).map((line) => line.split(" ")[0])];
}

const PREFLIGHTED = { method: "PUT", headers: { "content-type": "application/json", "x-api-key": KEY }, body: "{}" };

for (const region of REGIONS) {
  test(`${region}: a simple request is readable, with only the exposed headers`, async () => {
    const [{ status, headers }] = await call(app, region, "/orders");
    assert.deepEqual([status, headers["x-total"], headers["x-internal"]], [200, "42", undefined]);
  });

  test(`${region}: the gateway answers the preflight of a protected route`, async () => {
    const [{ status, body }, methods] = await call(app, region, "/private", PREFLIGHTED);
    assert.deepEqual([status, body["x-graticule-consumer"], methods], [200, "app", ["PUT"]]);
  });

  test(`${region}: cookies are set and sent with credentials`, async () => {
    await app.context().clearCookies();
    await call(app, region, "/login", { credentials: "include" });
    const [{ body }] = await call(app, region, "/orders", { ...PREFLIGHTED, credentials: "include" });
    assert.equal(body.cookie, "session=alice");
  });

  test(`${region}: a foreign origin cannot read a response`, async () => {
    assert.deepEqual(await call(foreign, region, "/orders"), [BLOCKED, ["GET"]]);
  });

  test(`${region}: after a failed preflight, nothing reaches the backend`, async () => {
    assert.deepEqual(await call(foreign, region, "/private", PREFLIGHTED), [BLOCKED, []]);
  });

  test(`${region}: a route for all origins is readable only without credentials`, async () => {
    assert.equal((await call(foreign, region, "/public"))[0].status, 200);
    assert.deepEqual(await call(foreign, region, "/public", { credentials: "include" }), [BLOCKED, ["GET"]]);
  });

  test(`${region}: a redirect of the gateway is followed`, async () => {
    for (const options of [{}, PREFLIGHTED]) {
      const [{ status, body }] = await call(app, region, "/old", options);
      assert.deepEqual([status, body?.path], [200, "/new"]);
    }
  });

  test(`${region}: a 401 is readable, with its challenge and request id`, async () => {
    for (const headers of [{}, { authorization: "Bearer wrong" }]) {
      const [seen, methods] = await call(app, region, "/private", { headers, credentials: "include" });
      assert.deepEqual([seen.status, seen.body?.reason, methods], [401, "consumer-unknown", []]);
      assert.match(seen.headers["www-authenticate"], /^Bearer/);
      assert.equal(seen.headers["x-request-id"], seen.body.request_id);
    }
  });

  test(`${region}: a backend can expose headers, but not permit origins`, async () => {
    const [{ status, headers }] = await call(app, region, "/permissive", { credentials: "include" });
    assert.deepEqual([status, headers["x-internal"]], [200, "hidden"]);
    assert.deepEqual(await call(foreign, region, "/permissive"), [BLOCKED, ["GET"]]);
  });
}
