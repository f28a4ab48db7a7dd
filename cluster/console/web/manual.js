// Shows one page of the manual. It reads only the Markdown that the manual uses, and builds DOM nodes from it,
// because the content security policy forbids parsing strings as HTML.

import { fetchDiagram } from "./api.js";
import { byId, html } from "./dom.js";

/** Fenced code, a heading, or the lines up to the next blank line or fence. */
const BLOCK = /^ *```[\s\S]*?^ *```$|^#+ .*|^.+(?:\n(?! *```).+)*/gm;
const LIST_MARKER = /^(?:-|\d+\.) /m;
/** Code, bold text, italic text, a link or a picture, or an address in angle brackets. */
const SPAN = /(`[^`]+`|\*\*.+?\*\*|\*[^\s*][^*]*\*|!?\[(?:`[^`]+`|[^\]`])+\]\([^)]+\)|<http[^>]+>)/s;

/**
 * @param {string} text
 * @returns {HTMLElement[]}
 */
function block(text) {
  if (text.startsWith("```mermaid")) return [html("figure")];
  if (text.trimStart().startsWith("```")) return [html("pre", "", text.split("\n").slice(1, -1).join("\n"))];
  if (/^#+ /.test(text)) return [heading(text)];
  if (text.startsWith("|")) return [table(text)];
  const listAt = text.search(LIST_MARKER);
  if (listAt < 0) return [html("p", "", ...spans(text))];
  return [...block(text.slice(0, listAt)), list(text.slice(listAt))];
}

/** @param {string} text */
function heading(text) {
  const level = text.indexOf(" ");
  const element = html(level === 1 ? "h1" : level === 2 ? "h2" : "h3", "", ...spans(text.slice(level + 1)));
  // The manual's links expect the anchors that GitHub derives from headings.
  const words = (element.textContent ?? "").toLowerCase().replace(/[^\p{L}\d _-]/gu, "");
  element.id = words.replaceAll(" ", "-");
  return element;
}

/** @param {string} text */
function list(text) {
  const [, ...items] = text.split(LIST_MARKER).map((item) => html("li", "", ...spans(item)));
  if (text.startsWith("-")) return html("ul", "", ...items);
  return Object.assign(html("ol", "", ...items), { start: Number.parseInt(text, 10) });
}

/** @param {string} text */
function table(text) {
  const [head, , ...body] = text.split("\n");
  return html("table", "", row("th", head), ...body.map((line) => row("td", line)));
}

/**
 * @param {"th" | "td"} tag
 * @param {string} line
 */
function row(tag, line) {
  const cells = line.split(/(?<!\\)\|/).slice(1, -1);
  return html("tr", "", ...cells.map((cell) => html(tag, "", ...spans(cell.replaceAll("\\|", "|")))));
}

/**
 * @param {string} text
 * @returns {(Node | string)[]}
 */
function spans(text) {
  return text.split(SPAN).map((part, index) => {
    // `split` puts the matches at the odd positions.
    if (index % 2 === 0) return part;
    if (part.startsWith("`") || part.startsWith("<")) return html("code", "", part.slice(1, -1));
    if (part.startsWith("**")) return html("b", "", ...spans(part.slice(2, -2)));
    if (part.startsWith("*")) return html("i", "", ...spans(part.slice(1, -1)));
    const [label, target] = part.slice(part.indexOf("[") + 1, -1).split("](");
    return part.startsWith("!")
      ? Object.assign(html("img", "figure"), { src: target, alt: label })
      : link(label, target);
  });
}

/**
 * @param {string} label
 * @param {string} target
 */
function link(label, target) {
  const isPage = /^([\w-]+\.md)?(#.*)?$/.test(target);
  if (isPage || /^https?:/.test(target)) {
    return Object.assign(html("a", "", ...spans(label)), {
      href: isPage ? target.replace(".md", "") : target,
    });
  }
  // The program holds no reports or source files, so the reader gets their path in the repository.
  const path = target.startsWith("../") ? target.slice(3) : `docs/${target}`;
  return html("span", "", ...spans(label), label.includes(path) ? "" : html("span", "muted", ` (${path})`));
}

/**
 * The README's table of the manual, with its links as a page of the manual would have them.
 * @param {string} readme
 */
function contents(readme) {
  const section = readme.split(/^## /m).find((text) => text.startsWith("Documentation"));
  return `# ${section}`.replace(/\]\((docs\/)?(?!http)/g, (_, docs) => (docs ? "](" : "](../"));
}

// The way back needs the token, which only the console's own address has.
if (document.referrer.startsWith(`${location.origin}/`) && document.referrer.includes("token=")) {
  sessionStorage.setItem("console", document.referrer);
}
const way = sessionStorage.getItem("console");
if (way) Object.assign(byId("console-link"), { href: way, hidden: false });

const text = await (await fetch(`${location.pathname}.md`)).text();
const markdown = location.pathname.endsWith("/index") ? contents(text) : text;
byId("manual").append(...(markdown.replaceAll("\r", "").match(BLOCK) ?? []).flatMap(block));
document.title = `${document.querySelector("h1")?.textContent} · Agora manual`;
for (const [number, figure] of document.querySelectorAll("figure").entries()) {
  figure.append(await fetchDiagram(`${location.pathname}/${number}`));
}
// The browser looked for the anchor before the text was there.
document.getElementById(location.hash.slice(1))?.scrollIntoView();
