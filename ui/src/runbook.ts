// Links to the runbooks, which Varve serves from docs/operations/runbooks.md.

import { marked } from "marked";

import { dialog, errorMessage } from "./components";
import { h, show } from "./dom";
import { root } from "./settings";

/** Returns a control that opens the runbook of `alert`. */
export function runbookLink(alert: string): HTMLElement {
  return h("button", { type: "button", class: "link", onclick: () => void openRunbook(alert) }, alert);
}

async function openRunbook(alert: string): Promise<void> {
  const content = h("div", { class: "runbook" }, "Loading…");
  dialog(`Runbook: ${alert}`, content);
  try {
    const response = await fetch(new URL("ui/runbooks.md", root));
    if (!response.ok) throw new Error(`Failed to load the runbooks: status ${response.status}`);
    const sections = (await response.text()).split(/^## /m);
    const section = sections.find((text) => text.startsWith(`${alert}\n`));
    if (!section) throw new Error(`The release on this node has no runbook for ${alert}.`);
    // The text is compiled into Varve, and contains no input.
    content.innerHTML = marked.parse(section.slice(alert.length), { async: false });
    content.querySelectorAll("a").forEach(replaceLink);
  } catch (error) {
    show(content, errorMessage(error));
  }
}

/** Replaces a link with another runbook or with a path, because Varve serves no other documentation. */
function replaceLink(link: HTMLAnchorElement): void {
  const [target, text] = [link.getAttribute("href") ?? "", link.textContent ?? ""];
  if (target === `#${text.toLowerCase()}`) return link.replaceWith(runbookLink(text));
  const url = new URL(target, "file:///docs/operations/runbooks.md");
  if (url.protocol === "file:") link.replaceWith(text, h("small", null, ` (${url.pathname.slice(1)})`));
}
