// Real `agora` processes and a real Chromium, for node:test.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createServer } from "node:net";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import { chromium } from "playwright-core";

export const AGORA =
  process.env.AGORA ?? fileURLToPath(new URL("../../../target/debug/agora", import.meta.url));
/** The deadline of every wait. It only catches a hang. */
export const TIMEOUT_MS = 120_000;

/** Runs `agora` until `stop()`. Resolves with the first line of its output that matches `ready`. */
export async function startAgora(args, ready) {
  const child = spawn(AGORA, args, { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  process.once("exit", () => child.kill());
  process.once("SIGTERM", () => process.exit(1));
  const lines = [];
  const line = await new Promise((resolve, reject) => {
    createInterface(child.stdout).on("line", (text) => {
      lines.push(text);
      if (ready.test(text)) resolve(text);
    });
    exited.then(([status]) => reject(new Error(`agora ${args.join(" ")} exited with ${status}`)), reject);
  });
  const stop = async () => {
    child.kill();
    await exited;
  };
  return { line, lines, child, stop };
}

/** Free ports below the ephemeral range, so that no connection takes one while its server is down. */
export async function freePorts(count) {
  const ports = [];
  for (let port = 22_000 + Math.floor(Math.random() * 900); ports.length < count; port++) {
    const server = createServer().listen(port, "127.0.0.1");
    if (await once(server, "listening").catch(() => false)) {
      await once(server.close(), "close");
      ports.push(port);
    }
  }
  return ports;
}

export function browserOptions() {
  const candidates = ["chromium", "chromium-browser", "google-chrome"].flatMap((name) =>
    process.env.PATH.split(delimiter).map((directory) => join(directory, name)),
  );
  const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
  assert(executablePath, "no Chromium on PATH: set CHROMIUM, or use `run install`");
  // Items may name pictures on any host, and the tests' clusters are all on loopback.
  const offline = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost";
  const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server", offline];
  return { executablePath, args };
}

export const launchBrowser = () => chromium.launch(browserOptions());

/** A page in a context of its own. An uncaught exception or a CSP violation in it fails the test `t`. */
export async function openPage(t, browser, url, options = {}) {
  const context = await browser.newContext(options);
  context.setDefaultTimeout(TIMEOUT_MS);
  const errors = [];
  context.on("weberror", (error) => errors.push(error.error().stack));
  await context.addInitScript(() =>
    addEventListener("securitypolicyviolation", (event) => {
      throw new Error(`CSP: ${event.violatedDirective} blocked ${event.blockedURI}`);
    }),
  );
  t.after(async () => {
    // A busy page may still have violations queued.
    await Promise.allSettled(
      context.pages().map((page) => page.evaluate(() => new Promise((done) => setTimeout(done, 50)))),
    );
    await context.close();
    assert.deepEqual(errors, []);
  });
  const page = await context.newPage();
  await page.goto(url);
  return page;
}

/** Polls until `probe` gives something truthy, and returns that. */
export async function eventually(probe) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    const value = await probe();
    if (value) return value;
    assert(Date.now() < deadline, `timed out: ${probe}`);
    await sleep(50);
  }
}
