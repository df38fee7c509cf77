// The expressions that the user has run, stored in this browser for each tenant. The history of a
// user with a token is stored only as long as the token.

import { dialog, table } from "./components";
import { filter, h, show } from "./dom";
import { time } from "./format";
import { defaultTenant, read, type StorageName, tenant, token, write } from "./settings";

const MAX_ENTRIES = 100;

interface Entry {
  text: string;
  /** Time of the last run, in milliseconds since the epoch. */
  at: number;
}

const storageKey = (): string => `history:${tenant.value || defaultTenant}`;
const storage = (): StorageName => (token.value === "" ? "localStorage" : "sessionStorage");
const store = (all: Entry[]): void => write(storageKey(), JSON.stringify(all), storage());

function entries(): Entry[] {
  try {
    const stored = JSON.parse(read(storageKey(), storage())) as Entry[];
    return stored.filter(({ text }) => typeof text === "string");
  } catch {
    return [];
  }
}

/** Adds an expression to the history, or moves it to the top. */
export function remember(text: string): void {
  const others = entries().filter((entry) => entry.text !== text);
  store([{ text, at: Date.now() }, ...others].slice(0, MAX_ENTRIES));
}

/** Opens the history in a dialog, and calls `selected` with the expression that the user selects. */
export function openHistory(selected: (text: string) => void): void {
  const list = h("div", null);
  const search = filter("Filter the history", draw);
  const clear = h("button", { type: "button", onclick: () => (store([]), draw()) }, "Clear history");
  const element = dialog("Query history", h("div", { class: "toolbar" }, search, clear), list);

  function draw(): void {
    const all = entries();
    const rows = all
      .filter(({ text }) => text.toLowerCase().includes(search.value.toLowerCase()))
      .map(({ text, at }) => {
        const onclick = (): void => (element.close(), selected(text));
        return { cells: [h("button", { type: "button", class: "link mono", onclick }, text), time(at)] };
      });
    show(
      list,
      rows.length > 0
        ? table(
            [
              ["Expression", "wide"],
              ["Last run", "n"],
            ],
            rows,
          )
        : h("p", { class: "muted" }, all.length === 0 ? "The history is empty." : "No matches."),
    );
  }

  draw();
  search.focus();
}
