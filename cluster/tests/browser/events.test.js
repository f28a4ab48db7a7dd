// Order events, as stock libraries for server-sent events read them.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { EventSource } from "eventsource";
import { eventually } from "./harness.js";
import { PASSWORD, startShop } from "./shop-cluster.js";

const PYTHON = process.env.AGORA_PYTHON;
const CARD = { name: "Ada", number: "4111111111111111", expiry: "12/2099", security_code: "737" };

function withEventSource(t, url, token, report) {
  const source = new EventSource(url, {
    fetch: (to, init) =>
      fetch(to, { ...init, headers: { ...init.headers, Authorization: `Bearer ${token}` } }),
  });
  t.after(() => source.close());
  source.onopen = () => report({ state: "open" });
  source.onerror = ({ code }) =>
    report({ state: source.readyState === source.CLOSED ? `closed by ${code}` : "retrying" });
  for (const type of ["message", "feed.start", "sale.paid"])
    source.addEventListener(type, ({ lastEventId, data }) => report({ id: lastEventId, type, data }));
}

function withHttpxSse(t, url, token, report) {
  const script = fileURLToPath(new URL("../protocols/follower.py", import.meta.url));
  const child = spawn(PYTHON, [script, url, token], { stdio: ["ignore", "pipe", "inherit"] });
  t.after(() => child.kill());
  createInterface(child.stdout).on("line", (line) => report(JSON.parse(line)));
}

async function missesNothing(t, follow) {
  // Each refusal during the outage takes this long.
  const shop = await startShop({ answerWithinMs: 1_000 });
  t.after(shop.stop);
  const [seller, buyer] = await Promise.all([shop.user("seller"), shop.user("buyer")]);
  const item = { name: "Lamp", category: 1, keywords: [], condition: "new", price: "24.90", quantity: 5 };
  const { item_id } = await seller.call("POST", "/items", item);
  async function sell() {
    await buyer.call("POST", "/cart/items", { item_id, quantity: 1 });
    return (await buyer.call("POST", "/purchases", { card: CARD })).purchase_id;
  }
  // The command fails if the process is not ready within seconds.
  const restart = (name) => eventually(() => shop.agora("restart", name).catch(() => false));
  const [states, messages] = [[], []];
  const whileAlive = (probe) =>
    eventually(() => {
      assert.doesNotMatch(states.join(), /closed/);
      return probe();
    });
  const received = (id) => whileAlive(() => messages.some(({ data }) => data.includes(id)));

  await sell();
  const { next_cursor } = await seller.call("GET", "/events?cursor=now");
  const { token } = await seller.call("POST", "/sessions", { username: seller.username, password: PASSWORD });
  follow(t, `${shop.urls.seller[0]}/v1/events?cursor=now`, token, (seen) =>
    seen.state ? states.push(seen.state) : messages.push(seen),
  );
  await received(next_cursor);

  // The frontend restarts before the first event.
  await shop.agora("kill", "seller-1");
  const duringRestart = await sell();
  await restart("seller-1");
  await received(duringRestart);

  // The outage ends the stream, and lasts until a reconnection has met it too.
  await shop.agora("kill", "customer-1");
  states.length = 0;
  await whileAlive(() => states.join().includes("open,retrying"));
  await restart("customer-1");
  await received(await sell());

  const { events } = await seller.call("GET", `/events?cursor=${next_cursor}`);
  await seller.call("DELETE", "/sessions");
  await eventually(() => states.includes("closed by 401"));
  assert.deepEqual(
    messages.map(({ id, type, data }) => [id, type, data && JSON.parse(data)]),
    [{ id: next_cursor, type: "feed.start" }, ...events].map((event) => [event.id, event.type, event]),
  );
}

test("eventsource misses nothing across a restart and an outage, and stops at a logout", (t) =>
  missesNothing(t, withEventSource));

test("httpx-sse does the same, and gets no empty event", async (t) => {
  const lacking = "set AGORA_PYTHON to an interpreter that has httpx-sse";
  assert(PYTHON || process.env.CI !== "true", lacking);
  return PYTHON ? missesNothing(t, withHttpxSse) : t.skip(lacking);
});
