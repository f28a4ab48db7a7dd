// Repeats one request, idempotency key included, across the frontends until one gives a definite response.

import { Problem } from "./problem.js";

const DEADLINE_MS = 30_000;
/** Longer than a frontend's own deadline for a purchase. */
const ATTEMPT_MS = 15_000;
const PROBE_MS = 1_500;
const BACKOFF_MAX_MS = 2_000;

const siblings = document.documentElement.dataset.frontends?.split(" ") ?? [];
/** False behind a load balancer, which does the failover itself. */
export const isDirect = siblings.includes(location.origin);
const frontends = isDirect ? siblings : [location.href];
let preferred = Math.max(0, frontends.indexOf(location.origin));
/** Polls fail over on their own, so that a frontend without the feed keeps the user's calls. */
let polled = preferred;

/** The page replaces `report` to show the connection's state. */
export const connection = { report: (/** @type {string} */ _state) => {} };

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * @param {string} path
 * @param {RequestInit} request
 */
export async function send(path, request) {
  const deadline = performance.now() + DEADLINE_MS;
  let uncertain = false;
  for (let attempts = 1; performance.now() < deadline; attempts++) {
    const index = preferred;
    // If every frontend missed its probe, the network may just be slow.
    const probeMs = PROBE_MS * Math.ceil(attempts / frontends.length);
    const { status, body, retryAfterMs } = await attempt(frontends[index], path, request, { probeMs });
    if (status > 0 && status <= 500 && !(status === 429 && attempts < 3)) {
      connection.report(`Connected to ${new URL(frontends[index]).host}`);
      if (status < 300) return body;
      const problem = problemOf(status, body);
      problem.uncertain = uncertain || status === 500;
      throw problem;
    }
    uncertain ||= request.method !== "GET" && status !== 429 && body?.code !== "unavailable";
    if (preferred === index) preferred = (index + 1) % frontends.length;
    connection.report("Reconnecting…");
    const backoffMs = attempts < frontends.length ? 0 : Math.min(50 * 2 ** attempts, BACKOFF_MAX_MS);
    await sleep(Math.min(retryAfterMs, BACKOFF_MAX_MS) + backoffMs * Math.random());
  }
  connection.report("Not connected");
  throw Object.assign(new Problem({ code: uncertain ? "outcome_unknown" : "unavailable", detail: "" }), {
    uncertain,
  });
}

/**
 * One attempt of a read in the background, which the frontend may hold for `waitMs`. It leaves the connection's
 * state alone. After a failure, the next one goes to the next frontend.
 * @param {string} path
 * @param {RequestInit} request
 * @param {number} waitMs
 */
export async function sendPoll(path, request, waitMs) {
  const { status, body } = await attempt(frontends[polled], path, request, { waitMs });
  if (status === 200) return body;
  if (!request.signal?.aborted) polled = (polled + 1) % frontends.length;
  throw problemOf(status, body);
}

/** A proxy's own refusal has no problem details. */
const TOO_LARGE = "this is more than the shop's proxy accepts. Split the file, or ask whoever runs this shop";

/** @type {(status: number, body?: object) => Problem} */
const problemOf = (status, body) =>
  new Problem({
    code: "",
    detail: status === 413 ? TOO_LARGE : `the server answered ${status}`,
    ...body,
    status,
  });

/**
 * Status 0 means that no complete response came.
 * @param {string} frontend
 * @param {string} path
 * @param {RequestInit} request
 * @param {{probeMs?: number, waitMs?: number}} timing without `probeMs`, the frontend is not probed
 */
async function attempt(frontend, path, request, { probeMs = 0, waitMs = 0 }) {
  const controller = new AbortController();
  const abort = () => controller.abort();
  request.signal?.addEventListener("abort", abort);
  // A frozen process keeps its connections open, so only a probe tells it from a slow purchase.
  const probe = () =>
    fetch(new URL("healthz", frontend), { cache: "no-store", signal: AbortSignal.timeout(probeMs) }).catch(
      abort,
    );
  // An upload may itself delay the probe.
  const probing =
    probeMs && frontends.length > 1 && !(request.body instanceof Blob)
      ? setInterval(probe, probeMs)
      : undefined;
  const timeout = setTimeout(abort, waitMs + ATTEMPT_MS);
  try {
    const response = await fetch(new URL(path, frontend), {
      ...request,
      cache: "no-store",
      signal: controller.signal,
    });
    const body = response.headers.get("content-type")?.includes("json") ? await response.json() : undefined;
    return {
      status: response.status,
      body,
      retryAfterMs: Number(response.headers.get("retry-after")) * 1000 || 0,
    };
  } catch {
    return { status: 0, retryAfterMs: 0 };
  } finally {
    clearInterval(probing);
    clearTimeout(timeout);
    request.signal?.removeEventListener("abort", abort);
  }
}
