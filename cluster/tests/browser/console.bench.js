// How soon the console shows a fault, and what an open page costs in throughput.
// Usage: AGORA=target/release/agora node console.bench.js [ROUNDS=6] [SECONDS=5]

import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { get } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { AGORA, launchBrowser, startAgora } from "./harness.js";

const [rounds = 6, seconds = 5] = process.argv.slice(2).map(Number);
const data = mkdtempSync(join(tmpdir(), "agora-console-"));
const agora = (...args) => promisify(execFile)(AGORA, [...args, "--data", data]);
/** After this long without a change, the console polls at its normal rate. */
const CALM_MS = 3500;

function print(name, values, unit) {
  const sorted = values.toSorted((a, b) => a - b);
  const median = (sorted[(sorted.length - 1) >> 1] + sorted[sorted.length >> 1]) / 2;
  console.log(
    `${name}: median ${median.toFixed(1)} ${unit}, range ${sorted[0].toFixed(1)} to ${sorted.at(-1).toFixed(1)}`,
  );
}

async function open(url) {
  const page = await browser.newPage({ viewport: { width: 1440, height: 900 } });
  await page.goto(url);
  await page.waitForSelector('[data-health="healthy"]');
  return page;
}

/** From a signal that the console knows nothing of, to the first animation frame that shows it. */
async function delay(page, signal) {
  await page.waitForSelector('[data-health="healthy"]');
  await sleep(500 + 1000 * Math.random());
  const name = await page.getAttribute("#product .leader", "data-name");
  const { processes } = JSON.parse((await agora("status", "--json")).stdout);
  const sent = Date.now();
  process.kill(processes.find((it) => it.name === name).pid, signal);
  const selector = `[data-name="${name}"]:not([data-state="up"])`;
  const shown = await page.waitForFunction((it) => document.querySelector(it) && Date.now(), selector);
  await agora(signal === "SIGKILL" ? "restart" : "resume", name);
  return (await shown.jsonValue()) - sent;
}

async function throughput(viewer) {
  const watching = await viewer();
  await sleep(CALM_MS);
  const file = join(data, "load.json");
  await agora(
    ..."bench load --target rest --op mixed --clients 64".split(" "),
    "--seconds",
    `${seconds}`,
    "--json",
    file,
  );
  await watching?.close();
  return JSON.parse(readFileSync(file)).ops_per_s;
}

// The demo leaves a stocked cluster on free ports; `up` then runs it without link proxies or customers.
await (await startAgora(["demo", "--web", "--customers", "0", "--data", data], /token=/)).stop();
const up = await startAgora(["up", "--json", "--data", data], /"ready"/);
const readOnly = await startAgora(["console", "--data", data], /token=/);
const url = JSON.parse(up.line).console;
const browser = await launchBrowser();
try {
  for (const [mode, address] of Object.entries({ up: url, "read-only": readOnly.line.match(/http\S+/)[0] })) {
    const page = await open(address);
    for (const signal of ["SIGKILL", "SIGSTOP"]) {
      const delays = [];
      while (delays.length < rounds) delays.push(await delay(page, signal));
      print(`${signal} shown (${mode})`, delays, "ms");
    }
    await page.close();
  }

  const stream = () => {
    const request = get(new URL(`/api/stream${new URL(url).search}`, url), (response) => response.resume());
    return { close: () => request.destroy() };
  };
  const viewers = Object.entries({
    closed: () => null,
    "stream only": stream,
    "page in local Chromium": () => open(url),
  });
  const rates = viewers.map(() => []);
  for (let round = 0; round < rounds; round++) {
    // The order rotates, so that drift favours no viewer.
    for (const turn of viewers.keys()) {
      const index = (round + turn) % viewers.length;
      rates[index].push(await throughput(viewers[index][1]));
    }
  }
  for (const [index, [name]] of viewers.entries()) {
    print(name, rates[index], "calls/s");
    if (index > 0)
      print(
        "  cost",
        rates[index].map((rate, round) => 100 - (100 * rate) / rates[0][round]),
        "%",
      );
  }
} finally {
  await Promise.all([browser.close(), readOnly.stop(), up.stop()]);
  rmSync(data, { recursive: true });
}
