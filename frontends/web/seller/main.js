import { ownAccount } from "../ui/own-account.js";
import { start } from "../ui/shell.js";
import { importer } from "./import.js";
import { items } from "./items.js";
import { sales } from "./sales.js";

start({
  role: "seller",
  views: { "": items, import: importer, sales, account: ownAccount("seller") },
  tabs: { "": ["Items"], import: ["Import"], sales: ["Sales"], account: ["Account"] },
});
