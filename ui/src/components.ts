// Components shared by several pages.

import { ApiError, type Unreachable } from "./api";
import { h, type Child } from "./dom";
import { long, short } from "./format";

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

/** The expanded rows of a table. They stay expanded across redraws. */
export class Expansion {
  #keys = new Set<string>();

  constructor(readonly redraw: () => void) {}

  has(key: string): boolean {
    return this.#keys.has(key);
  }

  /** Returns a button that expands or collapses the row `key`. */
  button(key: string, text: string): HTMLElement {
    const onclick = (): void => {
      if (!this.#keys.delete(key)) this.#keys.add(key);
      // Pages do not redraw selected text.
      getSelection()?.removeAllRanges();
      this.redraw();
    };
    return h(
      "button",
      { type: "button", class: "link expander", "aria-expanded": String(this.has(key)), onclick },
      text,
    );
  }
}

/** Renders the numbers of refused samples by reason, largest first. */
export function refusalCounts(counts: Iterable<[string, number]>): Child[] {
  return [...counts]
    .filter(([, count]) => count > 0)
    .sort(([, a], [, b]) => b - a)
    .map(([reason, count]) => [
      h("span", { class: "label", title: long(count) }, `${reason} ${short(count)}`),
      " ",
    ]);
}

/** Renders a share between 0 and 1 as a bar. The bar of a limit changes color as it fills. */
export function meter(share: number, isLimit = false): HTMLElement {
  const fill = h("i", { class: isLimit && (share >= 0.95 ? "bad" : share >= 0.8 && "warn") });
  fill.style.width = `${Math.min(100, 100 * share) || 0}%`;
  return h("span", { class: "bar" }, fill);
}

/** Renders a warning for each node that a result lacks. */
export function unreachableNodes(nodes: Unreachable[]): Child {
  return nodes.map(({ node, name, error }) =>
    h("p", { class: "warning" }, `The figures omit node ${node} (${name}): ${error}`),
  );
}

/** Opens a modal dialog. It is removed when it closes or when the user navigates away. */
export function dialog(title: string, ...content: Child[]): HTMLDialogElement {
  const close = h(
    "button",
    { type: "button", class: "plain", "aria-label": "Close", onclick: () => element.close() },
    "✕",
  );
  const element = h(
    "dialog",
    { "aria-label": title, onclose: () => element.remove() },
    h("div", { class: "dialog-title" }, h("h2", null, title), close),
    content,
  );
  document.querySelector("main")!.append(element);
  element.showModal();
  return element;
}

/**
 * A table column: its name, its style and a tooltip. The styles are `n` for numbers, `text` for text that
 * can wrap, and `wide` for text that fills the remaining width.
 */
export type Column = [name: string, kind?: "n" | "text" | "wide", title?: string];

export interface Row {
  cells: Child[];
  key?: string;
  /** Whether the row belongs to the expanded row above it. */
  isDetail?: boolean;
}

/** Renders a table. On narrow screens its rows become cards. */
export function table(columns: Column[], rows: Row[]): HTMLElement {
  const head = columns.map(([name, kind, title]) => h("th", { class: kind, title }, name));
  const body = rows.map(({ cells, key, isDetail }) =>
    h(
      "tr",
      { "data-key": key, class: isDetail && "detail" },
      cells.map((cell, i) => h("td", { class: columns[i]![1], "data-name": columns[i]![0] }, cell)),
    ),
  );
  return h("table", { class: "cards" }, h("thead", null, h("tr", null, head)), h("tbody", null, body));
}
