// One gesture presses one control. Its first click may open a dialog or shift a list, and the second would then
// press whatever has come under the pointer. A held Enter key would do the same to whatever has got the focus.

/** Not every browser counts the taps of a finger in `detail`. */
const DOUBLE_TAP_MS = 500;
const DOUBLE_TAP_PX = 16;

let last = { control: "", x: 0, y: 0, timeStamp: -Infinity };

/** @param {MouseEvent} event */
function onClick(event) {
  const { target, detail, x, y, timeStamp } = event;
  // The keyboard's clicks have no count.
  if (!detail) return;
  const element = /** @type {Element} */ (target).closest("a, button, label");
  // A control that was built again, like the cart's "+", is still the same one.
  const control = [element?.id, element?.ariaLabel, element?.textContent].join();
  const isNear =
    timeStamp - last.timeStamp < DOUBLE_TAP_MS && Math.hypot(x - last.x, y - last.y) < DOUBLE_TAP_PX;
  if ((detail > 1 || isNear) && control !== last.control) {
    event.preventDefault();
    event.stopPropagation();
  } else last = { control, x, y, timeStamp };
}

export function guardDoubleClicks() {
  addEventListener("click", onClick, { capture: true });
  addEventListener("keydown", (event) => {
    if (event.repeat && event.key === "Enter" && !(event.target instanceof HTMLTextAreaElement))
      event.preventDefault();
  });
}
