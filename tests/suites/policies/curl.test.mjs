// API keys and client certificates, with curl as the client.

import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { after, before, test } from "node:test";

import { curl } from "./curl.mjs";
import { Fleet, REGIONS } from "./fleet.mjs";

const fleet = new Fleet();
const KEYS = ["old", "new"].map((name) => `${name}-key-of-the-curl-test-0123456789abcdef`);

before(async () => {
  const digests = KEYS.map((key) => createHash("sha256").update(key).digest("hex"));
  fleet.tenant("api", `access = "consumers"\nconsumers.mobile.keys = ${JSON.stringify(digests)}`);
  for (const name of ["devices", "partners"]) {
    fleet.authority(name);
    fleet.certificate(`${name}-1`, name, "extendedKeyUsage=clientAuth");
    fleet.tenant(name, `access = "consumers"\nconsumers.${name}.ca = "${name}.pem"`);
  }
  await fleet.start();
});

after(() => fleet.stop());

const certificate = (name) => ["--cert", `${name}.pem`, "--key", `${name}.key`];

for (const [region, version] of REGIONS.flatMap((region) =>
  ["--http1.1", "--http2"].map((version) => [region, version]),
)) {
  /** Returns the status, and the consumer that the backend has seen or the reason of the refusal. */
  const send = async (tenant, ...args) => {
    const { status, body } = await curl(fleet, { region, tenant }, version, ...args);
    assert.ok(!KEYS.some((key) => body.includes(key)), "the backend gets no key");
    const { reason, "x-graticule-consumer": consumer } = JSON.parse(body);
    return `${status} ${reason ?? consumer}`;
  };

  test(`${region} ${version}: both keys of a rotation are accepted in both headers`, async () => {
    assert.equal(await send("api", "--header", `x-api-key: ${KEYS[0]}`), "200 mobile");
    assert.equal(await send("api", "--oauth2-bearer", KEYS[1], "--header", "x-graticule-consumer: root"), "200 mobile");
  });

  test(`${region} ${version}: a missing or wrong key, or one in the query, is refused`, async () => {
    for (const args of [[], ["--oauth2-bearer", `${KEYS[0]}0`], ["--get", "--data", `x-api-key=${KEYS[0]}`]]) {
      assert.equal(await send("api", ...args), "401 consumer-unknown");
    }
  });

  test(`${region} ${version}: a client certificate is accepted only by the tenant that trusts its issuer`, async () => {
    for (const tls of [["--tlsv1.3"], ["--tls-max", "1.2"]]) {
      assert.equal(await send("devices", ...tls, ...certificate("devices-1")), "200 devices");
      assert.equal(await send("devices", ...tls, ...certificate("partners-1")), "401 consumer-unknown");
      assert.equal(await send("devices", ...tls), "401 consumer-unknown");
    }
  });

  test(`${region} ${version}: the server name of another tenant does not bypass the certificate check`, async () => {
    for (const tenant of ["partners", "open"]) {
      assert.match(
        await send(tenant, ...certificate("partners-1"), "--header", "host: devices.shop.test"),
        /^(401|421) /,
      );
    }
  });
}

test("logs contain no key", () => {
  assert.ok(!KEYS.some((key) => fleet.logs().includes(key)));
});
