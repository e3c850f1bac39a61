// Two nodes in two regions, and a backend in one of them. Requests at `us-east` are relayed to `eu-central`.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import os from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

export const REGIONS = ["eu-central", "us-east"];

/** Returns one of 40 free ports. The nodes use the first 20. */
export const port = (offset) => Number(process.env.FIRST_PORT) + offset;

export class Fleet {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), "fleet-"));
  /** The requests that have reached the backend, by their header `x-test-id`. */
  received = new Map();
  #processes = new Map();
  #servers = [];

  constructor() {
    this.run("graticule", "ca", "init", "authority", "--mesh", "example");
    for (const region of REGIONS) {
      const node = ["--region", region, "--node", `${region}-1`];
      this.run("graticule", "init", ".", ...node);
      this.run("graticule", "ca", "issue", "--ca", "authority", "--out", "certificates", ...node);
    }
    fs.rmSync(this.file("tenants"), { recursive: true });
    fs.mkdirSync(this.file("tenants"));
    fs.mkdirSync(this.file("tls"));
    this.authority("ca");
    this.certificate("tls/shop", "ca", "subjectAltName=DNS:*.shop.test");
  }

  file(name) {
    return path.join(this.directory, name);
  }

  run(program, ...args) {
    return execFileSync(program, args, { cwd: this.directory, encoding: "utf8", stdio: "pipe" });
  }

  /** Writes a certificate authority to `NAME.pem` and `NAME.key`. */
  authority(name) {
    this.#openssl(name);
  }

  /** Writes a certificate of `authority` to `NAME.pem` and `NAME.key`. */
  certificate(name, authority, extension) {
    const issuer = ["-CA", `${authority}.pem`, "-CAkey", `${authority}.key`];
    this.#openssl(name, ...issuer, "-addext", "basicConstraints=CA:FALSE", "-addext", extension);
  }

  #openssl(name, ...more) {
    const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${name}.key`];
    const subject = ["-subj", `/CN=${path.basename(name)}`, "-days", "90"];
    this.run("openssl", "req", "-x509", ...key, ...subject, "-out", `${name}.pem`, ...more);
  }

  /** Writes the document of a tenant at `ID.shop.test`. */
  tenant(id, policies) {
    const head = `version = 1\nid = "${id}"\nmatch = [{ host = "${id}.shop.test" }]\nredirect_http = false`;
    const pool = `[pools.eu-central]\nbackends = ["127.0.0.1:${port(20)}"]`;
    fs.writeFileSync(
      this.file(`tenants/${id}.toml`),
      `${head}\nresidency = { allow = ["set:EU"] }\n${policies}\n${pool}\n`,
    );
  }

  /** Starts the backend and the nodes. The tenant `open` has no policies. */
  async start(respond = (request, response) => response.end(JSON.stringify(request.headers))) {
    this.tenant("open", "");
    this.run("graticule", "check", "eu-central-1.toml");
    await this.serve(20, (request, response) => {
      this.received.set(request.headers["x-test-id"], request.headers);
      respond(request, response);
    });
    for (const region of REGIONS) this.#startNode(region);
    await this.#untilServing();
  }

  async restart(region) {
    await this.kill(region);
    this.#startNode(region);
    await this.#untilServing();
  }

  #startNode(region) {
    const { http, https, mesh } = this.ports(region);
    const addresses = { "ingress.http": http, "ingress.https": https, "admin.listen": mesh, "mesh.listen": mesh };
    Object.assign(addresses, { "mesh.advertise": mesh, "mesh.seeds": this.ports(REGIONS[0]).mesh });
    const settings = Object.entries(addresses).map(([key, port]) => `${key}=127.0.0.1:${port}`);
    settings.push("workers=1", "drain.delay=0ms", "ingress.certificates=tls", `access_log.path=${region}.access.log`);
    this.spawn(region, "graticule", [
      "node",
      "--config",
      `${region}-1.toml`,
      ...settings.flatMap((one) => ["--set", one]),
    ]);
  }

  async #untilServing() {
    for (const region of REGIONS) {
      await eventually(`${region} serves`, async () => (await this.request(region, "open")).status === 200);
    }
  }

  ports(region) {
    const mesh = port(10 * REGIONS.indexOf(region));
    return { mesh, http: mesh + 5, https: mesh + 6 };
  }

  /** Returns a response of a node's admin API. */
  async admin(region, route) {
    const origin = `http://127.0.0.1:${this.ports(region).mesh}`;
    const file = (await fetch(`${origin}/v1/health`)).headers.get("x-graticule-token-file");
    const headers = { authorization: `Bearer ${fs.readFileSync(file, "utf8")}` };
    return (await fetch(origin + route, { headers })).json();
  }

  async serve(offset, respond) {
    const server = http.createServer(respond).listen(port(offset), "127.0.0.1");
    server.keepAliveTimeout = 0;
    this.#servers.push(server);
    await once(server, "listening");
  }

  /** Starts a program whose output goes to `NAME.log`. */
  spawn(name, program, args) {
    const log = fs.openSync(this.file(`${name}.log`), "a");
    const child = spawn(program, args, { cwd: this.directory, stdio: ["ignore", log, log] });
    this.#processes.set(name, { child, ended: once(child, "exit") });
  }

  async kill(name) {
    const { child, ended } = this.#processes.get(name);
    child.kill();
    await ended;
  }

  /** Returns the output of all programs, and the access logs. */
  logs() {
    const files = fs.readdirSync(this.directory).filter((name) => name.endsWith(".log"));
    return files.map((name) => fs.readFileSync(this.file(name), "utf8")).join("");
  }

  /** Sends a GET request to a node. `reason` is that of a refusal. */
  async request(region, tenant, headers = {}) {
    const options = { host: "127.0.0.1", port: this.ports(region).http, timeout: 15_000 };
    const request = http.get({ ...options, headers: { host: `${tenant}.shop.test`, ...headers } });
    request.on("timeout", () => request.destroy(new Error("no response in time")));
    const [response] = await once(request, "response");
    const body = Buffer.concat(await response.toArray()).toString();
    const isRefusal = response.headers["content-type"] === "application/problem+json";
    return {
      status: response.statusCode,
      headers: response.headers,
      body,
      reason: isRefusal && JSON.parse(body).reason,
    };
  }

  async stop() {
    await Promise.all([...this.#processes.keys()].map((name) => this.kill(name)));
    for (const server of this.#servers) server.close().closeAllConnections();
  }
}

/** Waits until `condition` returns true. Its exceptions count as false. */
export async function eventually(what, condition, seconds = 30) {
  const deadline = Date.now() + seconds * 1000;
  let cause;
  while (!(await condition().catch((error) => void (cause = error)))) {
    if (Date.now() > deadline) throw new Error(`not within ${seconds} s: ${what}`, { cause });
    await sleep(100);
  }
}
