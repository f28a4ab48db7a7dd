// A small cluster for the shop's tests, and its REST API for their fixtures.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { request } from "playwright-core";
import { AGORA, eventually, freePorts, startAgora, TIMEOUT_MS } from "./harness.js";

export const PASSWORD = "correct horse";
const NAMES = ["customer-1", "product-1", "buyer-1", "buyer-2", "seller-1", "financial"];
/** The longest that a frontend may wait for the databases. */
const PATIENT_MS = 10_000;

export async function startShop({
  tls = false,
  approvalRate = 1,
  isPublic = false,
  answerWithinMs = PATIENT_MS,
  currency = "",
} = {}) {
  const directory = await mkdtemp(join(tmpdir(), "agora-shop-"));
  const [config, data] = ["cluster.toml", "data"].map((name) => join(directory, name));
  const agora = (...args) => promisify(execFile)(AGORA, [...args, "--data", data]);
  const ports = await freePorts(NAMES.length);
  const tables = NAMES.map((name, at) => {
    const table =
      name === "financial"
        ? `[financial]\napproval_rate = ${approvalRate.toFixed(1)}`
        : `[[${name.split("-")[0]}]]`;
    return `${table}\nname = "${name}"\naddress = "127.0.0.1:${ports[at]}"`;
  });
  tables.push(`[admission]\nanswer_within_ms = ${answerWithinMs}`);
  if (tls)
    tables.push((await agora("init", "--tls", join(directory, "tls"))).stdout.match(/\[tls]\n(.+\n)+/)[0]);
  if (isPublic) tables.push((await agora("init", "--shop")).stdout.match(/\[shop]\n(.+\n)+/)[0]);
  else if (currency) tables.push(`[shop]\ncurrency = "${currency}"`);
  await writeFile(config, ['cluster = "shop"', `data = "${data}"`, ...tables].join("\n"));
  const launcher = await startAgora(["up", "--json", "--config", config], /"ready"/);
  const urls = JSON.parse(launcher.line);
  const http = await request.newContext({ ignoreHTTPSErrors: true, timeout: TIMEOUT_MS });

  /** A new account. It calls the last frontend, which no test kills. */
  async function user(role) {
    const credentials = { username: `${role}-${randomUUID().slice(0, 8)}`, password: PASSWORD };
    let token = "";
    async function call(method, path, data) {
      const headers = { Authorization: `Bearer ${token}`, "Idempotency-Key": randomUUID() };
      const response = await eventually(async () => {
        const attempt = await http.fetch(`${urls[role].at(-1)}/v1${path}`, { method, headers, data });
        return attempt.status() < 503 && attempt;
      });
      assert(response.ok(), await response.text());
      return response.status() === 204 ? undefined : response.json();
    }
    await call("POST", `/${role}s`, { ...credentials, display_name: `<b>${role}</b>` });
    token = (await call("POST", "/sessions", credentials)).token;
    return { ...credentials, call };
  }

  async function stop() {
    await http.dispose();
    await launcher.stop();
    await rm(directory, { recursive: true });
  }
  return { urls, config, agora, user, stop };
}
