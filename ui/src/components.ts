// Components shared by several pages.

import { ApiError } from "./api";
import { h, type Child } from "./dom";

/** Renders an error. A 404 gets a hint, because it usually means that this process lacks a role. */
export function errorMessage(error: unknown): HTMLElement {
  const text = error instanceof Error ? error.message : String(error);
  const hint =
    error instanceof ApiError && error.status === 404
      ? " Open this page on a node with the required role. The Health page lists all nodes."
      : "";
  return h("p", { class: "error", role: "alert" }, text, hint);
}

/** Renders a statistic: a value with its name. */
export function stat(name: string, value: string, kind = ""): HTMLElement {
  return h("span", { class: `stat ${kind}` }, h("b", null, value), " ", name);
}

/** Renders a colored status badge. */
export function state(word: string, kind: "good" | "bad" | "warn" | "idle"): HTMLElement {
  return h("span", { class: `state ${kind}` }, word);
}

/**
 * A table column: its name, its style (`n` for numbers, `wide` to fill the remaining width) and a
 * tooltip.
 */
export type Column = [name: string, kind?: "n" | "wide", title?: string];

/** Renders a table. On narrow screens its rows become cards. */
export function table(columns: Column[], rows: { cells: Child[]; key?: string }[]): HTMLElement {
  const head = columns.map(([name, kind, title]) => h("th", { class: kind, title }, name));
  const body = rows.map(({ cells, key }) =>
    h(
      "tr",
      { "data-key": key },
      cells.map((cell, i) => h("td", { class: columns[i]![1], "data-name": columns[i]![0] }, cell)),
    ),
  );
  return h("table", { class: "cards" }, h("thead", null, h("tr", null, head)), h("tbody", null, body));
}
