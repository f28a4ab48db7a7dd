/** @import {Category, Item} from "../api/types.js" */
import { price } from "../api/amount.js";
import { categories } from "../api/categories.js";
import { list } from "../api/client.js";
import { codeOf } from "../api/problem.js";
import { box, empty, h, hint, title } from "../ui/dom.js";
import { button, field, form, select, submit } from "../ui/form.js";
import { capitalized, money, nameOf, stock } from "../ui/format.js";
import { pager } from "../ui/lists.js";
import { alertBox, explain } from "../ui/messages.js";
import { picture } from "../ui/picture.js";
import { go } from "../ui/router.js";
import { count } from "../ui/typed.js";
import { addToCart } from "./cart.js";
import { itemLink } from "./parts.js";

const CONDITIONS = { "": "Any", new: "New", used: "Used" };
const BY_NUMBER = "number";
const SORTS = { "": "Best match", price: "Lowest price", "-price": "Highest price" };
/** The API refuses any other, such as those that a newsletter adds to a link. */
const PARAMETERS = ["q", "category", "keyword", "sort", "condition", "min_price", "max_price", "cursor"];

/** @type {import("../ui/router.js").View} */
export async function search(linked) {
  const query = Object.fromEntries(Object.entries(linked).filter(([name]) => PARAMETERS.includes(name)));
  const [named, found] = await Promise.all([categories(), results(query)]);
  return [title("Browse"), filters(query, named), ...found];
}

/** @param {Record<string, string>} query */
async function results(query) {
  try {
    const { entries, cursor } = await list("items", { ...query, limit: "24" });
    const advice = Object.keys(query).length ? "Try fewer words or filters." : "Nothing is on sale yet.";
    return [
      entries.length ? box("tiles", ...entries.map(tile)) : empty("No items found", hint(advice)),
      pager(cursor),
    ];
  } catch (error) {
    if (codeOf(error) !== "invalid_field") throw error;
    return [alertBox(explain(error).replaceAll("_", " "))];
  }
}

/** @type {(query: Record<string, string>, named: Category[]) => HTMLElement} */
function filters(query, named) {
  /** @type {typeof field} */
  const filter = (label, name, properties) =>
    field(label, name, {
      id: name,
      required: false,
      value: query[name] ?? "",
      placeholder: "Any",
      ...properties,
    });
  const byNumber = filter("Category", "category", { inputMode: "numeric" });
  const category = named.length
    ? select("Category", "category", categoryOptions(named, query.category), query.category)
    : byNumber;
  const element = form(
    async (values) =>
      go("", {
        ...values,
        q: values.q.trim(),
        category: values.category.trim() && String(count(values, "category")),
        min_price: values.min_price.trim() && (await price(values, "min_price")),
        max_price: values.max_price.trim() && (await price(values, "max_price")),
      }),
    box(
      "filters",
      filter("Search", "q", { type: "search", maxLength: 128, placeholder: "Name, tag or SKU" }),
      category,
      select("Sort by", "sort", Object.entries(SORTS), query.sort),
      select("Condition", "condition", Object.entries(CONDITIONS), query.condition),
      filter("Min price", "min_price", { inputMode: "decimal" }),
      filter("Max price", "max_price", { inputMode: "decimal" }),
      submit("Search"),
    ),
  );
  for (const choice of element.querySelectorAll("select"))
    Object.assign(choice, {
      id: choice.name,
      onchange: () => {
        if (choice.value !== BY_NUMBER) return element.requestSubmit();
        category.replaceWith(byNumber);
        byNumber.querySelector("input")?.focus();
      },
    });
  return element;
}

/** @type {(named: Category[], chosen?: string) => string[][]} */
function categoryOptions(named, chosen) {
  const options = [["", "Any"], ...named.map(({ category, name }) => [String(category), name])];
  if (chosen && !options.some(([value]) => value === chosen)) options.push([chosen, `Category ${chosen}`]);
  // Categories without a name are not listed.
  return [...options, [BY_NUMBER, "By number…"]];
}

/** @param {Item} item */
function tile(item) {
  return h(
    "article",
    { className: "card" },
    picture(item),
    itemLink(item),
    item.category_name && hint(item.category_name),
    hint(`${capitalized(item.condition)} · ${stock(item.quantity)}`),
    box(
      "row spread tight",
      h("strong", {}, money(item.price)),
      button("Add to cart", () => addToCart(item, 1), { ariaLabel: `Add to cart: ${nameOf(item)}` }),
    ),
  );
}
