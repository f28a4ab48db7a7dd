/** @import {Item, Rating} from "../api/types.js" */
import { call } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { feedbackNeedsPurchase } from "../api/settings.js";
import { box, card, h, hint, link, title } from "../ui/dom.js";
import { field, form, submit } from "../ui/form.js";
import { capitalized, money, nameOf, plural, rating, stock } from "../ui/format.js";
import { picture } from "../ui/picture.js";
import { go, href } from "../ui/router.js";
import { count } from "../ui/typed.js";
import { addToCart } from "./cart.js";
import { feedback } from "./parts.js";

/** @type {import("../ui/router.js").View} */
export async function item({ id }) {
  /** @type {Item} */
  const item = await call("GET", `/items/${encodeURIComponent(id)}`);
  /** @type {Rating | undefined} */
  const seller = await call("GET", `/sellers/${item.seller_id}/rating`).catch((error) => {
    if (codeOf(error) !== "seller_not_found") throw error;
  });
  const buy = form(
    (values) => addToCart(item, count(values, "quantity"), () => go("cart")),
    box("fields", field("Quantity", "quantity", { value: "1", inputMode: "numeric" }), submit("Add to cart")),
  );
  const facts = [capitalized(item.condition), stock(item.quantity), `Item ${item.item_id}`];
  if (item.sku) facts.push(`SKU ${item.sku}`);
  const category = item.category_name ?? `Category ${item.category}`;
  const details = box(
    "card stack",
    title(nameOf(item)),
    box("figure", money(item.price)),
    hint(facts.join(" · ")),
    box(
      "row tight",
      link(href("", { category: String(item.category) }), category, "tag"),
      ...(item.tags ?? item.keywords).map((q) => link(href("", { q }), q, "tag")),
    ),
    item.quantity > 0 && buy,
    item.description && h("p", { className: "text" }, item.description),
  );
  return [
    box(
      "columns even",
      box("", picture(item)),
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
      card(
        "Feedback",
        box("row spread", h("p", {}, rating(item)), feedback(item)),
        feedbackNeedsPurchase && hint("Only buyers of this item can rate it."),
      ),
    ),
  ];
}
