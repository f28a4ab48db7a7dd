import { start } from "../ui/shell.js";
import { cart } from "./cart.js";
import { checkout } from "./checkout.js";
import { item } from "./item.js";
import { orders } from "./orders.js";
import { search } from "./search.js";

start({
  role: "buyer",
  views: { "": search, item, cart, checkout, orders },
  tabs: { "": "Browse", cart: "Cart", orders: "Orders" },
});
