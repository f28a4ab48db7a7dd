import { publicCatalog } from "../api/settings.js";
import { toast } from "../ui/messages.js";
import { ownAccount } from "../ui/own-account.js";
import { start } from "../ui/shell.js";
import { cart } from "./cart.js";
import { cartCount, showCount, updateCount } from "./cart-count.js";
import { checkout } from "./checkout.js";
import { item } from "./item.js";
import { orders } from "./orders.js";
import { observer } from "./saved-cart.js";
import { search } from "./search.js";

observer.changed = showCount;
observer.shortened = () => toast("Some of what you added in another browser is not available now.");

start({
  role: "buyer",
  views: { "": search, item, cart, checkout, orders, account: ownAccount("buyer") },
  publicViews: publicCatalog ? ["", "item"] : [],
  tabs: { "": ["Browse"], cart: ["Cart", cartCount], orders: ["Orders"], account: ["Account"] },
  onRender: updateCount,
});
