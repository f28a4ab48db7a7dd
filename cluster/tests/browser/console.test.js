// The console of `agora demo --web`, and a read-only one beside it. The tests share the cluster, in order.

import assert from "node:assert/strict";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { eventually, freePorts, launchBrowser, openPage, startAgora } from "./harness.js";

const data = mkdtempSync(join(tmpdir(), "agora-console-"));
const CUSTOMERS = 1;
let browser;
let demo;

async function start(...args) {
  const agora = await startAgora(args, /token=/);
  return { ...agora, url: agora.line.match(/http:[^\s"]+token=\w+/)[0] };
}

before(async () => {
  const args = ["demo", "--web", "--customers", `${CUSTOMERS}`, "--data", data, "--ready-within", "2m"];
  [browser, demo] = await Promise.all([launchBrowser(), start(...args)]);
});

after(async () => {
  await Promise.all([browser?.close(), demo?.stop()]);
  rmSync(data, { recursive: true });
});

/** The status of an action. Unlike `fetch`, this can set Host. */
async function post(url, action, headers = {}) {
  const authorization = `Bearer ${new URL(url).searchParams.get("token")}`;
  const options = {
    method: "POST",
    headers: { authorization, "content-type": "application/json", ...headers },
  };
  const [response] = await once(
    request(new URL("/api/actions", url), options).end(JSON.stringify(action)),
    "response",
  );
  return response.resume().statusCode;
}

/** The simulated customers fill two cores of a slow machine, so a test that does not need them stops them. */
async function withoutCustomers(t) {
  assert.equal(await post(demo.url, { action: "load", customers: 0 }), 204);
  t.after(() => post(demo.url, { action: "load", customers: CUSTOMERS }));
}

const sees = (page, selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const tile = (name) => `[data-name="${name}"]`;
const healthy = (page) => sees(page, "#health", "Healthy · 21 of 21");

async function act(page, name, label) {
  await page.click(tile(name));
  await page.locator("dialog button", { hasText: new RegExp(`^${label}`) }).click();
}

test("watching and actions need the token, the console's Host and its Origin, and valid input", async () => {
  const load = { action: "load", customers: CUSTOMERS };
  const { port, origin } = new URL(demo.url);
  for (const [status, action, headers] of [
    [204, load, { origin }],
    [401, load, { authorization: "" }],
    [401, load, { authorization: `Bearer ${"0".repeat(32)}` }],
    [403, load, { host: `rebound.test:${port}` }],
    [403, load, { origin: "http://127.0.0.1:1" }],
    [403, load, { origin: "null" }],
    [409, { action: "load", customers: 65 }],
    [409, { action: "scenario", number: 6 }],
    [409, { action: "isolate", process: "nobody" }],
    [409, { action: "partition", processes: [] }],
    [409, { action: "partition", processes: ["buyer-1", "nobody"] }],
    [409, { action: "delay", processes: ["buyer-1"], ms: 60_001 }],
    [409, { action: "wipe", process: "seller-1" }],
    [409, { action: "corrupt", process: "seller-1" }],
    [409, { action: "corrupt", process: "../product-1" }],
    [401, { action: "corrupt", process: "product-1" }, { authorization: "" }],
    [422, { action: "dance" }],
    [413, { action: "kill", process: "x".repeat(2000) }],
  ]) {
    assert.equal(await post(demo.url, action, headers), status, JSON.stringify([action, headers]));
  }
  assert.equal((await fetch(`${origin}/api/stream`, { headers: { origin: "null" } })).status, 403);
  for (const query of ["", "?token=", `?token=${"0".repeat(32)}`])
    assert.equal((await fetch(`${origin}/api/stream${query}`)).status, 401);
  assert.match((await fetch(origin)).headers.get("content-security-policy"), /^default-src 'none'/);
});

test("a taken console port is refused before anything starts", async () => {
  const unused = join(data, "unused");
  await assert.rejects(
    start("up", "--data", unused, "--base-port", "20700", "--console-port", new URL(demo.url).port),
    /exited with 1/,
  );
  assert(!existsSync(unused));
});

test("the demo's shop needs no login, and its pictures no network", async (t) => {
  await withoutCustomers(t);
  const url = await eventually(() => demo.lines.join("\n").match(/^ +shop +(\S+)/m)?.[1]);
  const page = await openPage(t, browser, url);
  for (const [label, title] of Object.entries({
    Electronics: "14-inch laptop",
    "Home and living": "Oolong tea",
  })) {
    await page.getByLabel("Category").selectOption({ label });
    await sees(page, ".name", title);
    await eventually(() =>
      page
        .locator(".picture img")
        .first()
        .evaluate((image) => image.naturalWidth),
    );
    assert.equal(await page.locator(".picture:not(:has(img))").count(), 0);
  }
});

test("each panel links to the manual, and every link from there on resolves", async (t) => {
  await withoutCustomers(t);
  const page = await openPage(t, browser, demo.url);
  await healthy(page);
  assert.equal(await page.locator("main h2:not(:has(a)), .card:not(:has(h2))").count(), 0);
  assert.equal(await page.$eval("#messages-link", (a) => a.href), demo.url.replace("/?", "/messages?"));
  const ownLinks = () =>
    page.$$eval("a:not(#messages-link, #console-link)", (all) =>
      all.filter((a) => a.origin === location.origin).map((a) => a.href),
    );
  // A set's iterator also visits the links that are added on the way.
  const links = new Set(await ownLinks());
  const anchors = new Map();
  for (const link of links) {
    const [url, anchor] = link.split("#");
    if (!anchors.has(url)) {
      assert.equal((await page.goto(url)).status(), 200, `${url} is not in console/src/assets.rs`);
      await sees(page, "#manual h1");
      anchors.set(url, await page.$$eval("#manual [id]", (all) => all.map(({ id }) => id)));
      for (const next of await ownLinks()) links.add(next);
      const prose = await page.locator("#manual > :not(pre)").allTextContents();
      assert.doesNotMatch(prose.join("\n"), /\]\(|`|\|---/, `${url} has Markdown that manual.js can't read`);
    }
    assert(!anchor || anchors.get(url).includes(anchor), `no heading for ${link}`);
  }
  assert(anchors.has(new URL("manual/raft", demo.url).href));
  assert.equal((await fetch(new URL("manual/rafts", demo.url))).status, 404);
});

test("the manual has its pictures, a table of contents and a way back", async (t) => {
  await withoutCustomers(t);
  const home = await openPage(t, browser, demo.url);
  const [page] = await Promise.all([home.waitForEvent("popup"), home.click('a[href="manual/raft"]')]);
  for (const name of ["Console", "Performance"]) {
    await page.getByRole("link", { name: "Contents" }).click();
    await page.getByRole("link", { name, exact: true }).click();
    await page.waitForFunction(() => document.querySelector("#manual img")?.naturalWidth > 0);
  }
  await page.click("#console-link");
  await healthy(page);
});

test("the demo survives what its page does to it", async (t) => {
  const page = await openPage(t, browser, demo.url);
  await healthy(page);

  await t.test("no name is cut at 1280 px", async () => {
    await page.setViewportSize({ width: 1280, height: 720 });
    await sees(page, "#financial .leader");
    const cut = await page.$$eval(".tier .process, .process b", (boxes) =>
      boxes.filter((box) => box.scrollWidth > box.clientWidth).map((box) => box.textContent),
    );
    assert.deepEqual(cut, []);
  });

  await t.test("a killed leader is replaced", async () => {
    const leader = await page.getAttribute("#product .leader", "data-name");
    await act(page, leader, "Kill");
    await sees(page, tile(leader), "down");
    const next = await page.getAttribute(`#product .leader:not(${tile(leader)})`, "data-name");
    await sees(page, "#events", `${next} is the leader in term`);
    await sees(page, "#terms li", new RegExp(`won by product-.*because .*${leader}.*Left out: .*${leader}`));
    await sees(page, "#rate-chart .marker", leader);
    await sees(page, "#awaited", `Waiting for ${leader} to come back`);
    assert.equal(await page.locator('#checks [aria-disabled="true"]').count(), 5);
    assert.equal(await post(demo.url, { action: "scenario", number: 1 }), 409);
    await act(page, leader, "Restart");
    await sees(page, "#events", `${leader} is back`);
    await healthy(page);
  });

  await t.test("a scenario shows its gap, and restarts its victims", async () => {
    await page.getByRole("button", { name: "Kill frontends", disabled: false }).press("Enter");
    await sees(page, '[aria-label="Scenario 2"]', /Gap [1-9]\d* ms/);
    await sees(page, "#events", "buyer-1 is down");
    await healthy(page);
  });

  await t.test("a sequencer's crash is explained, and the buttons wait until it has rejoined", async () => {
    await page.getByRole("button", { name: "Kill the sequencer" }).click();
    const victim = await page.getAttribute('#customer [data-state="dead"]', "data-name");
    const why = `because customer-\\d .* Left out: .*${victim}`;
    await sees(
      page,
      "#epochs li",
      new RegExp(`coordinated by customer-\\d, from slot .*${why} \\(no response\\)`),
    );
    await sees(page, "#events p", new RegExp(`The roster has \\d nodes .* customer-\\d began it, ${why}`));
    assert.doesNotMatch(await page.innerText("main"), /\b(silent|ring)\b/i);
    await sees(page, `#slots .owner + .boundary + .owner:not([title*="${victim}"])`);
    const whenEnabled = await page.waitForFunction(
      () => !document.querySelector('#checks [aria-disabled="true"]') && document.body.textContent,
    );
    assert.match(await whenEnabled.jsonValue(), /21 of 21 up.*Roster: 5 of 5/s);
    await sees(page, '[aria-label="Scenario 5"]', /Gap [1-9]\d* ms/);
  });

  await t.test("a lost quorum says what brings it back", async () => {
    await sees(page, "#slots li");
    await act(page, "customer-1", "Isolate");
    await sees(page, "#roster", "4 of 5");
    await act(page, "customer-2", "Freeze");
    await act(page, "customer-3", "Kill");
    await sees(
      page,
      "#outages",
      /lost its quorum.*reconnect customer-1, resume customer-2, restart customer-3/,
    );
    await act(page, "customer-2", "Resume");
    await sees(page, "#events", "has its quorum back");
    await act(page, "customer-1", "Reconnect");
    await sees(page, "#health", "20 of 21");
  });

  await t.test("a wiped node rejoins, and the books balance", async () => {
    mkdirSync(join(data, "customer-3.replaced-1"));
    await act(page, "customer-3", "Wipe");
    await sees(page, "#events", "customer-3 lost its disk");
    // What was set aside earlier may be a last copy, so only the data of this wipe is deleted.
    const kept = readdirSync(data).filter((name) => name.includes("replaced"));
    assert.deepEqual(kept, ["customer-3.replaced-1"]);
    await page.getByRole("button", { name: "Run the audit" }).click();
    await sees(page, '[aria-label="Audit"]', "The books balance");
  });
});

test("a node whose disk is corrupted repairs itself, and the events tell how", async (t) => {
  const page = await openPage(t, browser, demo.url);
  const corrupt = async (name) => {
    await healthy(page);
    await act(page, name, "Corrupt the disk");
  };
  const repairs = (name) => page.locator("#events p", { hasText: `${name} repaired itself` });

  for (const name of ["product-2", "customer-2", "financial-2"]) {
    await t.test(name, async () => {
      await corrupt(name);
      await repairs(name).waitFor();
      const events = await page.locator("#events p", { hasText: name }).allTextContents();
      assert.match(
        events.reverse().join(),
        /flipped bit.*stopped serving: .*corrupt.*grant.*repaired itself/,
      );
      assert.equal(readdirSync(join(data, name, "repairs")).length, 1);
    });
  }

  await t.test("the fourth time needs a wipe, and its group is spared meanwhile", async () => {
    for (const earlier of [1, 2]) {
      await corrupt("financial-2");
      await repairs("financial-2").nth(earlier).waitFor();
    }
    await corrupt("financial-2");
    await sees(page, tile("financial-2"), "corrupt");
    await sees(page, "#outages", /identity file.*its disk is failing.*“Wipe disk” replaces financial-2/);
    await act(page, "financial-3", "Corrupt the disk");
    await sees(page, "#failure", "its group has no quorum without it");
    await act(page, "financial-2", "Wipe");
    await sees(page, "#events", "financial-2 lost its disk");
    await healthy(page);
    assert.equal(await repairs("financial-2").count(), 3);
    // On a busy machine, an audit may get no snapshot while customers write.
    await withoutCustomers(t);
    const audits = page.locator("#events p", { hasText: "Audit: " });
    const audit = audits.nth(await audits.count()).or(page.locator("#failure:visible"));
    await page.getByRole("button", { name: "Run the audit" }).click();
    await audit.waitFor();
    assert.match(await audits.or(page.locator("#failure:visible")).first().innerText(), /the books balance/);
  });
});

test("a read-only console shows faults and traffic, marks stale data and reconnects", async (t) => {
  const args = ["console", "--config", join(data, "cluster.toml"), "--port", `${await freePorts(1)}`];
  let watcher = await start(...args);
  t.after(() => watcher.child.kill("SIGKILL"));
  const page = await openPage(t, browser, watcher.url, { viewport: { width: 375, height: 700 } });
  await sees(page, "#rate", /^[1-9]/);
  await sees(page, "#epochs", "Began because");
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 375);
  assert.equal(await post(watcher.url, { action: "kill", process: "buyer-4" }), 403);
  await page.click(tile("buyer-4"));
  assert.deepEqual(await page.locator("button:not(.process):visible").allTextContents(), ["Close"]);

  watcher.child.kill("SIGSTOP");
  await sees(page, "#stale", "Connection lost");
  assert.equal(await post(demo.url, { action: "kill", process: "buyer-4" }), 204);
  watcher.child.kill("SIGCONT");
  await sees(page, tile("buyer-4"), "no reply");
  await eventually(() => page.isHidden("#stale"));

  watcher.child.kill("SIGKILL");
  await watcher.stop();
  watcher = await start(...args);
  await sees(page, "#stale", "open the URL that it printed");
  await page.goto(watcher.url);
  await sees(page, tile("buyer-4"), "no reply");
});

test("the console of `up` signals processes, but never wipes or adds data", async (t) => {
  await demo.stop();
  const up = await start("up", "--json", "--data", data);
  t.after(up.stop);
  const url = JSON.parse(up.line).console;
  assert.equal(await post(url, { action: "wipe", process: "product-1" }), 409);
  assert.equal(await post(url, { action: "corrupt", process: "product-1" }), 409);
  assert.equal(await post(url, { action: "load", customers: 1 }), 409);
  const page = await openPage(t, browser, url);
  await sees(page, 'h2 a[href="manual/console#audit"]');

  await t.test("a partition makes the logs differ, until it is healed", async () => {
    const leader = await page.getAttribute("#product .leader", "data-name");
    const press = (name) => page.getByRole("button", { name, exact: true }).click();
    const lastTerm = (name) =>
      page.locator("#product-log tr", { hasText: name }).locator("td span").last().textContent();
    const other = leader === "product-1" ? "product-2" : "product-1";
    for (const name of [leader, "seller-1"]) await page.getByLabel(name, { exact: true }).check();
    await press("Partition");
    await sees(page, "#outages", `${leader}, seller-1: cut off`);
    await sees(page, tile("seller-1"), "isolated");
    await eventually(async () => Number(await lastTerm(other)) > Number(await lastTerm(leader)));
    await page.getByLabel("buyer-1", { exact: true }).check();
    await press("Delay");
    await sees(page, "#events", "buyer-1: sending 200 ms late");
    if (process.env.SCREENSHOTS)
      await page.screenshot({ path: join(process.env.SCREENSHOTS, "logs.png"), fullPage: true });
    await press("Heal");
    await eventually(async () => (await lastTerm(other)) === (await lastTerm(leader)));
    await healthy(page);
  });

  await t.test("the ledger's leader is marked until the quorum is lost", async () => {
    await act(page, "financial", "Kill");
    await sees(page, `#financial .leader:not(${tile("financial")})`, "★ leader");
    await act(page, "financial-2", "Kill");
    await sees(page, "#outages", /Purchases are blocked.*restart financial, restart financial-2/);
    assert.equal(await page.locator("#financial .leader").count(), 0);
  });
});
