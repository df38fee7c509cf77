// The controls that delete a tenant and that cancel its deletion. See docs/operations/tenants.md.

import { callCluster } from "./api";
import { dialog, errorMessage } from "./components";
import { h, show, type Child } from "./dom";
import { dateTime, formatDuration, parseDuration } from "./format";

export interface Deletion {
  state: "scheduled" | "purging" | "deleted";
  purgeAtMs: number;
  changedMs: number;
}

const route = (name: string, action: string): string => `admin/tenants/${encodeURIComponent(name)}/${action}`;

/** Opens a dialog that deletes the tenant after the user has typed its name. */
function confirmDeletion(name: string, graceSeconds: number, deleted: () => void): void {
  const errors = h("div", null);
  const deadline = h("p", { class: "muted" });
  const validate = (): void => {
    // A unit is required, because a user who types 7 may mean days.
    const seconds = /[a-z]/.test(grace.value) ? parseDuration(grace.value) : NaN;
    const isValid = seconds >= 0;
    show(
      deadline,
      isValid
        ? `The data will be deleted at ${dateTime(Date.now() + seconds * 1000)}.`
        : "Enter a duration such as 12h or 7d.",
    );
    grace.ariaInvalid = String(!isValid);
    submit.disabled = confirmation.value !== name || !isValid;
  };
  const confirmation = h("input", { spellcheck: "false", autocomplete: "off", oninput: validate });
  const grace = h("input", {
    size: 6,
    value: formatDuration(graceSeconds),
    spellcheck: "false",
    oninput: validate,
  });
  const submit = h("button", { type: "button", class: "danger", onclick: () => void send() }, "Delete");
  const element = dialog(
    `Delete tenant ${name}`,
    h(
      "p",
      null,
      "Varve rejects the tenant's queries immediately. When the grace period ends, it permanently deletes all of the tenant's data. You can cancel the deletion until then.",
    ),
    h("label", { class: "field" }, "Grace period", grace),
    deadline,
    h("label", { class: "field" }, "Type the tenant's name to confirm", confirmation),
    errors,
    h(
      "div",
      { class: "toolbar" },
      submit,
      h("button", { type: "button", onclick: () => element.close() }, "Keep tenant"),
    ),
  );
  element.classList.add("small");
  validate();
  confirmation.focus();

  async function send(): Promise<void> {
    submit.disabled = true;
    const params = new URLSearchParams({
      confirm: confirmation.value,
      grace_period: formatDuration(parseDuration(grace.value)),
    });
    try {
      await callCluster(`${route(name, "delete")}?${params}`, {}, undefined, "POST");
      element.close();
      deleted();
    } catch (error) {
      show(errors, errorMessage(error));
      validate();
    }
  }
}

/** Describes the state of a deletion. */
export function deletionNotice({ state, purgeAtMs, changedMs }: Deletion): Child {
  const text = {
    scheduled: `This tenant's data will be deleted at ${dateTime(purgeAtMs)}. Its queries are rejected.`,
    purging: "Varve is deleting this tenant's data. Its reads and writes are rejected.",
    deleted: `This tenant's data was deleted at ${dateTime(changedMs)}. Its reads and writes are rejected.`,
  }[state];
  return h("p", { class: "warning" }, text);
}

/** Returns the button for the next step of a tenant's deletion. Calls `changed` after that step. */
export function deletionButton(
  name: string,
  deletion: Deletion | null,
  graceSeconds: number,
  changed: () => void,
): Child {
  if (deletion === null) {
    const onclick = (): void => confirmDeletion(name, graceSeconds, changed);
    return h("button", { type: "button", class: "danger", onclick }, "Delete tenant…");
  }
  const restore = (): Promise<unknown> =>
    callCluster(route(name, "restore"), {}, undefined, "POST").then(changed, (error: unknown) =>
      dialog(`Failed to restore tenant ${name}`, errorMessage(error)),
    );
  const text = deletion.state === "scheduled" ? "Cancel deletion" : "Allow this name again";
  return deletion.state !== "purging" && h("button", { type: "button", onclick: restore }, text);
}
