// The page of messages. The server records and draws, and this steps through its picture.

/** @import { View } from "./api.js" */
import { fetchDiagram, RECONNECTING, send, subscribe } from "./api.js";
import { byId, fill, html } from "./dom.js";

const buttons = [...byId("scenes").querySelectorAll("button")];
const loss = /** @type {HTMLInputElement} */ (byId("loss"));
/** @type {View | undefined} */
let view;
let [isRecording, isDragging] = [false, false];
/** @type {SVGElement[]} */
let steps = [];
/** @type {SVGElement[]} One for each step, in a layer above the arrows. */
let labels = [];
/** -1 shows the whole picture. */
let current = -1;

subscribe(
  (frame) => {
    view = frame.view;
    render();
  },
  () => fill(byId("status"), `Connection lost. ${RECONNECTING}`),
);
for (const button of buttons)
  button.onclick = () => button.ariaDisabled === "true" || record(button.dataset.scene);
loss.oninput = () => {
  isDragging = true;
  render();
};
loss.onchange = async () => {
  report(await send({ action: "loss", percent: loss.valueAsNumber }));
  isDragging = false;
};
byId("back").onclick = () => show(current - 1);
byId("forward").onclick = () => show(current + 1);
addEventListener("scroll", keepHeadsInView);
addEventListener("keydown", (event) => {
  const targets = { ArrowLeft: current - 1, ArrowRight: current + 1, Home: 0, End: steps.length, Escape: -1 };
  const target = Object.entries(targets).find(([key]) => key === event.key);
  if (!target || !steps.length || event.target === loss || event.altKey || event.metaKey) return;
  event.preventDefault();
  show(target[1]);
});

function render() {
  if (!view) return;
  const [isDemo, mayAct] = [view.mode === "demo", view.mode !== "read-only"];
  const awaited = isDemo && (view.running ?? view.awaited);
  for (const button of buttons) {
    button.hidden = !isDemo && "scene" in button.dataset;
    button.ariaDisabled = String(!mayAct || isRecording || Boolean(awaited && button.dataset.scene));
  }
  byId("loss-label").hidden = !mayAct;
  if (!isDragging) loss.valueAsNumber = view.loss_percent;
  fill(byId("percent"), loss.value);
  const ready = awaited ? `Waiting for ${awaited}` : "Each button records the real cluster";
  const limit = "Read-only: use `agora trace`";
  fill(byId("status"), isRecording ? "Recording…" : mayAct ? ready : limit);
}

/** @param {?string} failure */
function report(failure) {
  byId("failure").hidden = failure === null;
  fill(byId("failure"), `That failed: ${failure}.`);
}

/** @param {string} [scene] */
async function record(scene) {
  isRecording = true;
  report(null);
  render();
  const picture = await fetchDiagram("api/pictures", { scene });
  isRecording = false;
  render();
  if (typeof picture === "string") return report(picture);
  byId("picture").replaceChildren(picture);
  steps = [.../** @type {NodeListOf<SVGElement>} */ (picture.querySelectorAll(".step"))];
  labels = [.../** @type {NodeListOf<SVGElement>} */ (picture.querySelectorAll(".label"))];
  for (const [index, part] of [...steps.entries(), ...labels.entries()]) part.onclick = () => show(index);
  byId("stepper").hidden = !steps.length;
  show(-1);
}

/** @param {number} wanted */
function show(wanted) {
  for (const parts of [steps, labels]) parts[current]?.classList.remove("current");
  current = Math.max(-1, Math.min(wanted, steps.length - 1));
  const step = steps[current];
  if (!step) {
    fill(byId("step"), `${steps.length} steps`);
    return fill(byId("why"), "Go through them with the keys ← and →, or click one. Escape shows all again.");
  }
  for (const parts of [steps, labels]) parts[current].classList.add("current");
  step.scrollIntoView({ block: "center", inline: "nearest" });
  const link = Object.assign(html("a", "", "Manual ↗"), {
    href: `manual/${step.dataset.link}`,
    target: "_blank",
  });
  fill(byId("step"), `${current + 1} of ${steps.length} · ${step.querySelector("title")?.textContent}`);
  fill(byId("why"), `${step.dataset.why} `, link);
}

function keepHeadsInView() {
  const [picture, heads] = [document.querySelector("svg"), document.querySelector(".heads")];
  const toScreen = picture?.getScreenCTM();
  if (!toScreen || !(heads instanceof SVGGElement)) return;
  const above = -toScreen.f / toScreen.d - heads.getBBox().y;
  heads.setAttribute("transform", `translate(0 ${Math.max(0, above)})`);
}
