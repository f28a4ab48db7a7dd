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

/**
 * Returns the lines of the new picture. A busy machine can change the roster at any time, so a refusal is repeated.
 * With ROUNDS, a scene that misses fails its round.
 */
async function play(page, label) {
  await eventually(async () => {
    const answered = page.waitForResponse("**/api/pictures");
    await page.getByRole("button", { name: label }).click();
    const response = await answered;
    await page.locator("#status", { hasNotText: "Recording" }).waitFor();
    if (!response.ok())
      assert.match(await response.text(), process.env.ROUNDS ? /waiting for/ : /waiting for|try again/);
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

/** Each scene's claim, checked on its picture. With ROUNDS set, each is played that often. */
const SCENES = {
  async "One purchase"(page) {
    const saga = [
      /: (Begin|Checkout)/,
      /: Reserve/,
      /: AuthorizePayment/,
      /: CommitReservation/,
      /: Complete/,
    ];
    const steps = saga.flatMap((call) => [call, /: Fsync/, /: Commit /, /: Response/]);
    assertInOrder(await tips(page, ".waited"), /client → buyer-.: POST/, ...steps, /→ client: .* 201/);
    assert(
      await page.evaluate(() => document.querySelector("svg").getBoundingClientRect().right <= innerWidth),
    );
  },
  async "A Raft election"(page, lines) {
    assertInOrder(lines.slice(0, 1), /: Down/);
    assertInOrder(lines, /: PreVote /, /: Vote /, /: VoteReply: granted/, /: Append entr/, /: Commit entry/);
    const [, leader, term] = lines.at(-1).match(/(\S+): Commit entry \d+ of term (\d+)/);
    assertInOrder(lines, new RegExp(`${leader} → .*: Vote for term ${term},`));
    assert((await tips(page, ".lost")).length > 0);
  },
  async "An epoch change"(page, lines) {
    assert.match(
      await page.textContent("#picture .labels"),
      /StartEpoch \S+ after slot \d+, roster( customer-\d){3}/,
    );
    assertInOrder(lines, /: Down/, /: AskChange/, /: Prepare/, /: Promise/, /: StartEpoch/, /: Commit slot/);
    assertInOrder(
      lines,
      new RegExp(`: StartEpoch ${lines.at(-1).match(/Commit slot \d+ of epoch (\S+):/)[1]} `),
    );
    assert.doesNotMatch(lines.join("\n"), /is silent/);
  },
  async "A lost message"(page, lines) {
    const lost = (kind) => lines.map((it) => it.match(`→ (\\S+): ${kind} .*simulated loss`)).find(Boolean);
    const [[, owner, request], [, victim, slot]] = [
      lost("Request \\S+#(\\d+)"),
      lost("Sequence slot (\\d+)"),
    ];
    const [heartbeat, revealer, ...others] = await tips(page, ".waited");
    assert.match(heartbeat, new RegExp(`→ ${owner}: Heartbeat .*last request #${request}\\b`));
    const shown = revealer.match(`→ ${victim}: .*?(?:Sequence slot|acknowledges) (\\d+)`)[1];
    assert(Number(shown) >= Number(slot) && others.length === 0, revealer);
    const after = (line, ...texts) =>
      assertInOrder(lines.slice(lines.indexOf(line)), ...texts.map((it) => new RegExp(it)));
    after(heartbeat, `${owner} → .*: AskRequests ${request}–`, `→ ${owner}: Request`);
    after(revealer, `${victim} → .*: AskEntries slots ${slot}–`, `→ ${victim}: Entries`);
    assert(lines.at(-1).includes(`${victim}: Commit slot ${slot} `), lines.join("\n"));
    assert.match(await page.getAttribute(".step.lost", "data-why"), /never arrived/);
  },
  async "Split brain"(page, lines) {
    const title = await page.textContent("#picture .title");
    const [, leader, index, old, next] = title.match(/(\S+) stored entry (\d+) in term (\d+).* Term (\d+)/);
    const story = [
      ": Impaired",
      `seller-1 → ${leader}: ChangePrice`,
      `${leader}: Fsync of 1 log entry`,
      "seller-1 → client: .* 50[34]",
      "seller-2 → client: .* 200",
      ": Healed",
      `${leader}: Fsync of a truncation`,
      `${leader}: Commit entry ${index} of term ${next}$`,
    ];
    assertInOrder(lines, ...story.map((it) => new RegExp(it)));
    assert(Number(next) > Number(old) && !lines.some((it) => it.endsWith(`entry ${index} of term ${old}`)));
  },
};

test("each scene shows its story", async (t) => {
  const page = await openPage(t, browser, url, { viewport });

  for (const [label, check] of Object.entries(SCENES).reverse()) {
    for (let round = 0; round < Number(process.env.ROUNDS ?? 1); round++) {
      await t.test(label, async () => {
        await check(page, await play(page, label));
        assert.doesNotMatch(await page.textContent("#picture"), /\bm\d\b/);
      });
    }
  }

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
  assert.equal(await post("api/actions", { action: "delay", processes: ["buyer-1"], ms: 1 }), 204);
  assert.equal(await post("api/pictures", { scene: "split" }), 409);
  assert.equal(await post("api/actions", { action: "heal" }), 204);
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
