// Removes everything that the browser keeps of a user.

import { read, remove, root, tenant, token, write } from "./settings";

/** Returns how often a user has signed out of this tab. */
const signOuts = (): number => Number(read("sign-outs", "sessionStorage"));

/** Returns the state of an entry in the tab's history, which ties the entry to the current user. */
export const entryState = (): { signOuts: number } => ({ signOuts: signOuts() });

/** Clears the URL if it is from before a sign-out. A page cannot delete the entries behind Back. */
export function clearForeignEntry(): void {
  const state = history.state as { signOuts: number } | null;
  if (state && state.signOuts < signOuts()) history.replaceState(entryState(), "", root);
}

/** Deletes the user's stored data, and reloads the page to drop the data in memory. */
export function signOut(): void {
  for (const name of ["history:", tenant.name, token.name]) {
    remove(name, "localStorage");
    remove(name, "sessionStorage");
  }
  write("sign-outs", String(signOuts() + 1), "sessionStorage");
  history.replaceState(entryState(), "", root);
  location.reload();
}

// Back can restore a whole page from memory, with its token and its results.
const signOutsAtLoad = signOuts();
addEventListener("pageshow", () => {
  if (signOuts() === signOutsAtLoad) return;
  document.body.replaceChildren();
  location.reload();
});
