// The application shell: navigation, tenant selection, time zone and theme.

import "uplot/dist/uPlot.min.css";
import "./style.css";
import "./query.css";
import "./operations.css";

import { activity } from "./activity";
import { alerts } from "./alerts";
import { onUnauthenticated } from "./api";
import { blocks } from "./blocks";
import { h, show } from "./dom";
import { health } from "./health";
import { healthBadge, pollProblemCount } from "./health-badge";
import { queries } from "./query";
import { senders } from "./senders";
import { series } from "./series";
import { clearForeignEntry, signOut } from "./session";
import { onSettingsChange, root, tenant, defaultTenant, theme, token, zone } from "./settings";
import { signIn } from "./sign-in";
import { tenants } from "./tenants";
import { discardState, flushState } from "./url-state";

/** Renders a page into `container`. The signal aborts when the user navigates away. */
export type Page = (container: HTMLElement, signal: AbortSignal) => void;

const PAGES: [string, string, Page][] = [
  ["", "Senders", senders],
  ["query", "Query", queries],
  ["alerts", "Alerts", alerts],
  ["health", "Health", health],
  ["activity", "Activity", activity],
  ["series", "Series", series],
  ["blocks", "Blocks", blocks],
  ["tenants", "Tenants", tenants],
];

const main = h("main", null);
const links = PAGES.map(([path, name, page]) =>
  h("a", { href: new URL(`./${path}`, root).href }, name, page === health && healthBadge),
);
const tenantInput = h("input", {
  id: "tenant",
  size: "10",
  placeholder: defaultTenant,
  spellcheck: "false",
  autocomplete: "off",
  title: "Tenant to query (X-Scope-OrgID). Separate several tenants with |",
  onchange: () => (tenant.value = tenantInput.value.trim()),
});
let pageLifetime = new AbortController();

function open(): void {
  pageLifetime.abort();
  pageLifetime = new AbortController();
  clearForeignEntry();
  tenant.override(new URLSearchParams(location.search).get("tenant") ?? tenant.value);
  tenantInput.value = tenant.value;
  flushState();
  const segment = location.pathname.replace(/\/+$/, "").split("/").pop();
  // Links in alerts point to `graph`, as in Prometheus.
  const path = segment === "graph" ? "query" : segment;
  const index = PAGES.findIndex(([name]) => name !== "" && name === path);
  const [, name, page] = PAGES[Math.max(index, 0)]!;
  links.forEach((link, i) => {
    if (i === Math.max(index, 0)) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  });
  document.title = `${name} · Varve`;
  show(main);
  page(main, pageLifetime.signal);
  // The Health page updates the number itself.
  if (page !== health) pollProblemCount(pageLifetime.signal);
}

/** Handles clicks on internal links without reloading the document. */
function onLinkClick(event: MouseEvent): void {
  const link = (event.target as Element).closest?.("a");
  if (
    !link ||
    event.defaultPrevented ||
    event.button !== 0 ||
    event.metaKey ||
    event.ctrlKey ||
    event.shiftKey
  )
    return;
  const to = new URL(link.href);
  const name = to.href.startsWith(root.href) ? to.pathname.slice(root.pathname.length) : "external";
  if (link.target !== "" || !PAGES.some(([path]) => path === name)) return;
  event.preventDefault();
  flushState();
  history.pushState(null, "", to);
  open();
  scrollTo(0, 0);
}

function toggles(): HTMLElement {
  const zoneButton = h("button", { type: "button", title: "Switch between local time and UTC" });
  const themeButton = h("button", {
    type: "button",
    title: "Switch between the system, light and dark themes",
  });
  const leave = (): void => {
    pageLifetime.abort();
    discardState();
    document.body.replaceChildren();
    signOut();
  };
  const signOutButton = h("button", { type: "button", onclick: leave }, "Sign out");
  zoneButton.addEventListener("click", () => (zone.value = zone.value === "utc" ? "" : "utc"));
  themeButton.addEventListener("click", () => {
    theme.value = { "": "light", light: "dark", dark: "" }[theme.value] ?? "";
  });
  const render = (): void => {
    zoneButton.textContent = zone.value === "utc" ? "UTC" : "Local time";
    themeButton.textContent = `Theme: ${theme.value || "system"}`;
    signOutButton.hidden = token.value === "";
    document.documentElement.dataset.theme = theme.value;
  };
  render();
  onSettingsChange(render);
  return h("span", { class: "toggles" }, zoneButton, themeButton, signOutButton);
}

document.body.append(
  h(
    "header",
    null,
    h(
      "a",
      { class: "brand", href: root.href },
      h("img", { src: new URL("ui/icon.svg", root).href, alt: "", width: "20", height: "20" }),
      "Varve",
    ),
    h("nav", { "aria-label": "Pages" }, links),
    h(
      "span",
      { class: "right" },
      h("label", { class: "tenant" }, h("span", null, "Tenant "), tenantInput),
      toggles(),
    ),
  ),
  main,
);
document.addEventListener("click", onLinkClick);
const reopen = (): void => (flushState(), open());
// Each history entry has its tenant in the URL, so an entry without a tenant uses the default.
addEventListener("popstate", () => (discardState(), tenant.override(""), open()));
onSettingsChange(reopen);
onUnauthenticated((message) => {
  if (pageLifetime.signal.aborted) return;
  pageLifetime.abort();
  show(main, signIn(message));
  healthBadge.hidden = true;
  main.querySelector("input")!.focus();
});
// Graphs are drawn on a canvas, so redraw them when the system theme changes.
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", reopen);
open();
