/** @import {Product} from "../api/types.js" */
import { h } from "./dom.js";
import { nameOf } from "./format.js";

/**
 * The item's picture. Without one, or if it fails to load, its initials on a colour of its own.
 * @param {Product} item
 */
export function picture(item) {
  const element = h("div", { className: "picture", ariaHidden: "true" });
  const [category, number] = item.item_id.split("-").map(Number);
  // Steps of the golden angle keep neighbours apart.
  element.style.setProperty("--hue", String((category * 50 + number * 137.5) % 360));
  const name = nameOf(item);
  const initials = (name.match(/(?<![\p{L}\p{M}'’])\p{L}/gu) ?? [...name]).slice(0, 2).join("");
  const onerror = () => element.replaceChildren(initials.toUpperCase());
  const src = item.image_url;
  if (src)
    element.append(h("img", { alt: "", loading: "lazy", referrerPolicy: "no-referrer", onerror, src }));
  else onerror();
  return element;
}
