// The page of messages in `agora demo --web`. With SCREENSHOTS set to a directory, it saves each scene there.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { eventually, launchBrowser, openPage, startAgora } from "./harness.js";

const data = mkdtempSync(join(tmpdir(), "agora-messages-"));
const viewport = { width: 1280, height: 800 };
let browser;
let demo;
let url;

before(async () => {
  const args = ["demo", "--web", "--customers", "2", "--data", data, "--ready-within", "2m"];
  [browser, demo] = await Promise.all([launchBrowser(), startAgora(args, /token=/)]);
  url = demo.line.match(/http:[^\s"]+token=\w+/)[0].replace("/?", "/messages?");
});

after(async () => {
  await Promise.all([browser?.close(), demo?.stop()]);
  rmSync(data, { recursive: true });
});

const tips = (page, selector) => page.locator(`#picture ${selector} title`).allTextContents();

/** Returns the lines of the new picture. A busy machine can change the roster at any time, so a refusal is repeated. */
async function play(page, label) {
  await eventually(async () => {
    const answered = page.waitForResponse("**/api/pictures");
    await page.getByRole("button", { name: label }).click();
    const response = await answered;
    await page.locator("#status", { hasNotText: "Recording" }).waitFor();
    if (!response.ok()) assert.match(await response.text(), /waiting for|try again/);
    return response.ok();
  });
  for (const colorScheme of process.env.SCREENSHOTS ? ["dark", "light"] : []) {
    await page.emulateMedia({ colorScheme });
    await page.screenshot({
      path: join(process.env.SCREENSHOTS, `${label} ${colorScheme}.png`),
      fullPage: true,
    });
  }
  return tips(page, ".step");
}

function assertInOrder(lines, ...patterns) {
  let rest = lines;
  for (const pattern of patterns) {
    const at = rest.findIndex((line) => pattern.test(line));
    assert(at >= 0, `no ${pattern} in its place:\n${lines.join("\n")}`);
    rest = rest.slice(at + 1);
  }
}

test("each scene shows its story", async (t) => {
  const page = await openPage(t, browser, url, { viewport });

  await t.test("a purchase, with the chain that the buyer waited for", async () => {
    await play(page, "One purchase");
    const saga = [
      /: (Begin|Checkout)/,
      /: Reserve/,
      /: AuthorizePayment/,
      /: CommitReservation/,
      /: Complete/,
    ];
    const steps = saga.flatMap((call) => [call, /: Commit /, /: Response/]);
    assertInOrder(await tips(page, ".waited"), /client → buyer-.: POST/, ...steps, /→ client: .* 201/);
    assert((await tips(page, ".fsync.waited")).length > 0);
    assert(
      await page.evaluate(() => document.querySelector("svg").getBoundingClientRect().right <= innerWidth),
    );
  });

  await t.test("the keys step through it, and each step says why", async () => {
    const position = async (key) => {
      await page.keyboard.press(key);
      return (await page.textContent("#step")).split(" of ")[0];
    };
    const count = await page.locator(".step").count();
    const keys = { End: `${count}`, ArrowRight: `${count}`, ArrowLeft: `${count - 1}`, Home: "1" };
    for (const [key, expected] of Object.entries(keys)) assert.equal(await position(key), expected);
    assert.match(await page.textContent("#why"), /A client calls a frontend/);
    assert.equal(await page.getAttribute("#why a", "href"), "manual/api#rest");
    assert.equal(await page.locator('.step[data-why=""]').count(), 0);
    assert.equal(await position("Escape"), `${count} steps`);
  });

  await t.test("an election", async () => {
    const lines = await play(page, "A Raft election");
    assertInOrder(lines.slice(0, 1), /: Down/);
    assertInOrder(lines, /: PreVote /, /: Vote /, /: VoteReply: granted/, /: Append entr/, /: Commit entry/);
    assert((await tips(page, ".lost")).length > 0);
  });

  await t.test("an epoch change", async () => {
    const lines = await play(page, "An epoch change");
    assertInOrder(lines, /: Down/, /: AskChange/, /: Prepare/, /: Promise/, /: StartEpoch/, /: Commit slot/);
  });

  await t.test("a lost message", async () => {
    const lines = await play(page, "A lost message");
    assertInOrder(lines, /: Sequence.*lost: simulated loss/, /: AskEntries/, /: Entries/, /: Commit slot/);
    const victim = lines.find((line) => line.includes("simulated loss")).match(/→ (\S+):/)[1];
    assert(lines.at(-1).includes(`${victim}: Commit slot`), lines.join("\n"));
    assert.match(await page.getAttribute(".step.lost", "data-why"), /never arrived/);
    assert.doesNotMatch(await page.textContent("#picture"), /\bm\d\b|…/);
  });

  await t.test("the slider loses messages until it is set back", async () => {
    const losses = async () =>
      (await play(page, "Record one second")).filter((it) => it.includes("simulated loss"));
    await page.locator("#loss").fill("20");
    await eventually(async () => (await losses()).length > 0);
    await page.locator("#loss").fill("0");
    await eventually(async () => (await losses()).length === 0);
  });
});

test("recording needs the token, and the loss has a limit", async () => {
  const post = async (path, body, token = new URL(url).searchParams.get("token")) => {
    const headers = { authorization: `Bearer ${token}`, "content-type": "application/json" };
    return (await fetch(new URL(path, url), { method: "POST", headers, body: JSON.stringify(body) })).status;
  };
  assert.equal(await post("api/pictures", {}, "wrong"), 401);
  assert.equal(await post("api/pictures", { scene: "other" }), 422);
  assert.equal(await post("api/actions", { action: "loss", percent: 51 }), 409);
});

test("the manual's diagrams are pictures", async (t) => {
  const page = await openPage(t, browser, new URL("manual/broadcast", url).href, { viewport });
  await page.locator("figure svg text", { hasText: "StartEpoch" }).waitFor();
  assert.equal(await page.locator("figure svg").count(), 2);
  assert.doesNotMatch(await page.textContent("#manual"), /sequenceDiagram/);
  if (process.env.SCREENSHOTS) {
    await page
      .locator("figure")
      .first()
      .screenshot({ path: join(process.env.SCREENSHOTS, "manual.png") });
  }
});
