/** @import {Item, Rating} from "../api/types.js" */
import { call } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { field, form, submit } from "../ui/form.js";
import { capitalized, money, plural, rating, stock } from "../ui/format.js";
import { go, href } from "../ui/router.js";
import { count } from "../ui/typed.js";
import { addToCart } from "./cart.js";
import { feedback, monogram } from "./parts.js";

/** @type {import("../ui/router.js").View} */
export async function item({ id }) {
  /** @type {Item} */
  const item = await call("GET", `/items/${encodeURIComponent(id)}`);
  /** @type {Rating | undefined} */
  const seller = await call("GET", `/sellers/${item.seller_id}/rating`).catch((error) => {
    if (codeOf(error) !== "seller_not_found") throw error;
  });
  const buy = form(
    (values) => addToCart(item, count(values, "quantity")).then(() => go("cart")),
    box("fields", field("Quantity", "quantity", { value: "1", inputMode: "numeric" }), submit("Add to cart")),
  );
  const details = box(
    "card stack",
    title(item.name),
    box("figure", money(item.price)),
    hint(`${capitalized(item.condition)} · ${stock(item.quantity)} · Item ${item.item_id}`),
    box(
      "row tight",
      link(href("", { category: String(item.category) }), `Category ${item.category}`, "tag"),
      ...item.keywords.map((q) => link(href("", { q }), q, "tag")),
    ),
    item.quantity > 0 && buy,
  );
  return [
    box(
      "columns even",
      monogram(item),
      details,
      seller &&
        card(
          "Seller",
          box(
            "",
            h("strong", {}, seller.display_name),
            hint(`${plural(seller.items_sold, "unit")} sold · ${rating(seller)}`),
          ),
        ),
      card("Feedback", box("row spread", h("p", {}, rating(item)), feedback(item))),
    ),
  ];
}
