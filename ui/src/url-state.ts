// Keeps the state of a page and the selected tenant in the URL, so that users can share it.

import { entryState } from "./session";
import { root, tenant } from "./settings";

let timer = 0;
let pending: URLSearchParams | null = null;

/** Returns the value of a URL parameter, or an empty string. */
export const parameter = (name: string): string => new URLSearchParams(location.search).get(name) ?? "";

/** Returns the value of a URL parameter if it is one of `options`, or else the first option. */
export function choice<T extends string>(name: string, options: readonly (readonly [T, string])[]): T {
  return (options.find(([value]) => value === parameter(name)) ?? options[0]!)[0];
}

/** Replaces the URL's parameters after a short delay, because browsers rate-limit history updates. */
export function saveState(state: URLSearchParams | Record<string, string>): void {
  pending = new URLSearchParams(
    state instanceof URLSearchParams ? state : Object.entries(state).filter(([, value]) => value !== ""),
  );
  clearTimeout(timer);
  timer = setTimeout(flushState, 300);
}

/** Writes the pending state and the selected tenant to the URL. */
export function flushState(): void {
  const search = pending ?? new URLSearchParams(location.search);
  discardState();
  if (tenant.value === "") search.delete("tenant");
  else search.set("tenant", tenant.value);
  const url = new URL(location.href);
  url.search = search.toString();
  history.replaceState(entryState(), "", url);
}

/** Discards the pending state, which must not be written to the URL of another page. */
export function discardState(): void {
  clearTimeout(timer);
  pending = null;
}

/** Returns the URL of a page with the given state. */
export function pageUrl(page: string, state: Record<string, string> = {}): string {
  const url = new URL(page, root);
  url.search = new URLSearchParams(state).toString();
  return url.href;
}
