// The console's drawing of the roster, from its source files and without a cluster.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { launchBrowser } from "./harness.js";

const WEB = fileURLToPath(new URL("../../console/web", import.meta.url));
const NODES = [1, 2, 3, 4, 5].map((number) => `customer-${number}`);

test("no roster's line crosses its label", async (t) => {
  const browser = await launchBrowser();
  t.after(() => browser.close());
  const page = await browser.newPage();
  await page.route("**/*", (route) => {
    const { pathname } = new URL(route.request().url());
    if (pathname === "/main.js") return route.fulfill({ contentType: "text/javascript", body: "" });
    return route.fulfill({ path: WEB + pathname });
  });
  await page.goto("http://127.0.0.1/index.html");
  const draw = async ([names, roster]) => {
    const { renderRing } = await import("/ring.js");
    document.querySelector("main").hidden = false;
    const processes = names.map((name) => ({ name, role: "customer" }));
    renderRing({ processes, ring: { epoch: 12, roster } }, []);
  };
  const label = (style) =>
    Promise.all(["#epoch", "#roster"].map((part) => page.locator(part).screenshot({ style })));
  // Each pair of nodes is joined by the line of one of these.
  for (const first of NODES.keys()) {
    const roster = NODES.filter((_, index) => [0, 1, 3].includes((index + first) % NODES.length));
    await page.evaluate(draw, [NODES, roster]);
    const [drawn, plain] = [await label(), await label("#ring polygon { stroke: none !important }")];
    assert(Buffer.concat(drawn).equals(Buffer.concat(plain)), `${roster}`);
  }
});
