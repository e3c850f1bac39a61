// Tokens of oidc-provider under load, while its keys rotate and while it is unavailable. The tests build on each other.

import assert from "node:assert/strict";
import { createHmac, createPrivateKey, createPublicKey, randomUUID, sign } from "node:crypto";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { Fleet, REGIONS, eventually } from "./fleet.mjs";
import { Issuer, signingKey } from "./issuer.mjs";

const OUTAGE_SECONDS = Number(process.env.OUTAGE_SECONDS ?? 5);
const ADMITTED = "admitted";
const UNKNOWN = "consumer-unknown";
const UNAVAILABLE = "issuer-unavailable";

const fleet = new Fleet();
const issuer = new Issuer(fleet, { grant_types: ["client_credentials"], response_types: [], redirect_uris: [] });
const keys = [signingKey("first", "RS256"), signingKey("retired", "RS256"), signingKey("next", "ES256")];
/** What the load sends: a name, a token, and the results that are correct. */
let cases, retired;

before(async () => {
  issuer.useKeys([keys[1]]);
  await issuer.start();
  retired = await issuer.token();
  issuer.useKeys([keys[0], keys[1]]);
  const consumer = `issuer = "${issuer.url}"\nissuer_ca = "issuer-ca.pem"\naudience = ["urn:shop:orders"]`;
  fleet.tenant("api", `access = { scopes = ["orders:read"] }\n[consumers.services]\n${consumer}`);
  await fleet.start();
  cases = await casesFor(keys[0]);
  for (const region of REGIONS)
    await eventually("the keys are fetched", async () => (await send(region, retired)) === ADMITTED);
});

after(async () => {
  issuer.stop();
  await fleet.stop();
});

test("keys rotate under load", async (t) => {
  const fetches = issuer.keyFetches;
  await underLoad(t, async () => {
    await sleep(1000);
    // The issuer signs with the new key immediately, so the nodes learn of it from a request.
    issuer.useKeys([keys[2], keys[0]]);
    cases.push(...(await casesFor(keys[2])));
    await sleep(3000);
  });
  for (const region of REGIONS)
    assert.notEqual(await send(region, retired), ADMITTED, "the issuer has withdrawn this key");
  // Each node fetches once for the new key, and once for the forged signatures.
  assert.ok(issuer.keyFetches - fetches <= 2 * REGIONS.length, `${issuer.keyFetches - fetches} fetches`);
});

test("unknown key ids do not flood the issuer", async () => {
  const fetches = issuer.keyFetches;
  for (let count = 0; count < 100; count++) {
    const token = resigned(cases[0].token, { ...keys[1], kid: randomUUID() });
    assert.ok([UNKNOWN, UNAVAILABLE].includes(await send(REGIONS[count % 2], token)));
  }
  assert.ok(issuer.keyFetches - fetches <= REGIONS.length, `${issuer.keyFetches - fetches} fetches`);
});

test(`the issuer stops under load for ${OUTAGE_SECONDS} s`, async (t) => {
  // These are first used during the outage, so no cache of verified tokens has them.
  const unused = [];
  while (unused.length < 20) unused.push(await issuer.token());
  await underLoad(
    t,
    async () => {
      await sleep(500);
      issuer.stop();
      cases.push({ name: "withdrawn key", token: retired, correct: [UNKNOWN, UNAVAILABLE] });
      for (const token of unused) {
        cases.push({ name: "first used during the outage", token, correct: [ADMITTED] });
        for (const region of REGIONS) assert.equal(await send(region, token), ADMITTED);
        await sleep((OUTAGE_SECONDS * 1000) / unused.length);
      }
      await issuer.start();
      cases.push({ name: "issued after the outage", token: await issuer.token(), correct: [ADMITTED] });
      await sleep(1000);
    },
    OUTAGE_SECONDS > 60 ? 500 : undefined,
  );
});

test("a node starts while the issuer is unavailable", async () => {
  issuer.stop();
  const [serving, edge] = REGIONS;
  await fleet.restart(edge);
  const { status, headers, reason } = await fleet.request(edge, "api", { authorization: `Bearer ${cases[0].token}` });
  assert.deepEqual([status, reason, "retry-after" in headers], [503, UNAVAILABLE, true]);
  const results = await Promise.all(cases.map(({ token }) => send(edge, token)));
  assert.deepEqual(
    results.filter((result) => ![UNKNOWN, UNAVAILABLE].includes(result)),
    [],
  );
  assert.equal(await send(serving, cases[0].token), ADMITTED, "the other node has kept its keys");
  await issuer.start();
  await eventually("the node fetches the keys", async () => (await send(edge, cases[0].token)) === ADMITTED);
  for (const { name, token, correct } of cases) assert.ok(correct.includes(await send(edge, token)), name);
});

test("logs contain no token", () => {
  const logs = fleet.logs();
  assert.ok(logs.includes("consumer-expired"), "the access logs are included");
  const signatures = cases.map(({ token }) => token?.split(".")[2]).filter(Boolean);
  assert.deepEqual(
    signatures.filter((signature) => logs.includes(signature)),
    [],
  );
});

/** Returns a valid token of the issuer's current `key`, and invalid ones. */
async function casesFor(key) {
  const token = await issuer.token();
  const now = Math.floor(Date.now() / 1000);
  const unsigned = (alg) => `${encode({ alg, kid: key.kid })}.${token.split(".")[1]}`;
  const publicKey = createPublicKey({ key, format: "jwk" }).export({ type: "spki", format: "pem" });
  const hmac = createHmac("sha256", publicKey).update(unsigned("HS256")).digest("base64url");
  return [
    ["valid", token, ADMITTED],
    ["signed again without changes", resigned(token, key), ADMITTED],
    ["no token", undefined, UNKNOWN],
    ["other audience", await issuer.token({ resource: "urn:shop:billing" }), UNKNOWN],
    ["other scope", await issuer.token({ scope: "orders:write" }), "consumer-not-permitted"],
    ["other issuer", resigned(token, key, { iss: `${issuer.url}/other` }), UNKNOWN],
    ["expired", resigned(token, key, { iat: now - 600, exp: now - 120 }), "consumer-expired"],
    ["not valid yet", resigned(token, key, { nbf: now + 12 * 3600 }), UNKNOWN],
    ["forged", resigned(token, signingKey(key.kid, key.alg)), UNKNOWN],
    ["algorithm none", `${unsigned("none")}.`, UNKNOWN],
    ["HMAC with the public key", `${unsigned("HS256")}.${hmac}`, UNKNOWN],
  ].map(([name, token, result]) => ({ name: `${name} (${key.kid})`, token, correct: [result] }));
}

function encode(object) {
  return Buffer.from(JSON.stringify(object)).toString("base64url");
}

/** Returns `token` with changed claims, signed with `key`. */
function resigned(token, key, changes = {}) {
  const claims = { ...JSON.parse(Buffer.from(token.split(".")[1], "base64url")), ...changes };
  const text = `${encode({ alg: key.alg, typ: "at+jwt", kid: key.kid })}.${encode(claims)}`;
  const signature = sign("sha256", Buffer.from(text), {
    key: createPrivateKey({ key, format: "jwk" }),
    dsaEncoding: "ieee-p1363",
  });
  return `${text}.${signature.toString("base64url")}`;
}

/** Returns `ADMITTED` if the request has reached the backend, and otherwise the reason of the refusal. */
async function send(region, token) {
  const id = randomUUID();
  const headers = { "x-test-id": id, ...(token && { authorization: `Bearer ${token}` }) };
  const { status, reason } = await fleet.request(region, "api", headers);
  const received = fleet.received.get(id);
  fleet.received.delete(id);
  if (!received) return reason || `status ${status} without the backend`;
  assert.deepEqual([status, received["x-graticule-consumer"]], [200, "services"]);
  return ADMITTED;
}

/** Sends all `cases` to both nodes again and again while `scenario` runs, and expects only correct results. */
async function underLoad(t, scenario, pauseMs = 5) {
  const counts = { admitted: 0, rejected: 0, wronglyAdmitted: 0, wronglyRejected: 0 };
  const wrong = new Set();
  let isRunning = true;
  const client = async (region, first) => {
    for (let next = first; isRunning; next++) {
      const { name, token, correct } = cases[next % cases.length];
      const result = await send(region, token).catch(String);
      const [right, mistaken] = result === ADMITTED ? ["admitted", "wronglyAdmitted"] : ["rejected", "wronglyRejected"];
      counts[correct.includes(result) ? right : mistaken]++;
      if (!correct.includes(result)) wrong.add(`${name} at ${region}: ${result}`);
      await sleep(pauseMs);
    }
  };
  const clients = REGIONS.flatMap((region) => [0, 5].map((first) => client(region, first)));
  await scenario().finally(() => (isRunning = false));
  await Promise.all(clients);
  t.diagnostic(JSON.stringify(counts));
  assert.deepEqual([...wrong], []);
  assert.ok(counts.admitted > 0 && counts.rejected > 0);
}
