// Runs curl against a node.

import { execFile } from "node:child_process";
import { promisify } from "node:util";

/** Requests `path` from a tenant over TLS. Returns the status and the body of the last response. */
export async function curl(fleet, { region, tenant, path = "/" }, ...args) {
  const authority = `${tenant}.shop.test:${fleet.ports(region).https}`;
  const report = "%{stderr}%{response_code}";
  const options = ["--silent", "--show-error", "--noproxy", "*", "--max-time", "20", "--write-out", report];
  const target = ["--cacert", "ca.pem", "--resolve", `${authority}:127.0.0.1`, `https://${authority}${path}`];
  const { stdout, stderr } = await promisify(execFile)("curl", [...options, ...target, ...args], {
    cwd: fleet.directory,
  });
  return { status: Number(stderr), body: stdout };
}
