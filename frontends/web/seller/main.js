import { start } from "../ui/shell.js";
import { importer } from "./import.js";
import { items } from "./items.js";
import { sales } from "./sales.js";

start({
  role: "seller",
  views: { "": items, import: importer, sales },
  tabs: { "": ["Items"], import: ["Import"], sales: ["Sales"] },
});
