// DOM helpers. They use no framework and no inline styles, which the server's Content-Security-Policy
// forbids.

export type Child = Node | string | number | null | undefined | false | Child[];

type Props = Record<string, unknown>;

/** Creates an element. `on…` properties become event listeners; most others become attributes. */
export function h<K extends keyof HTMLElementTagNameMap>(
  tag: K,
  props: Props | null,
  ...children: Child[]
): HTMLElementTagNameMap[K] {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) {
      element.addEventListener(name.slice(2), value as EventListener);
    } else if (name === "value" || name === "checked") {
      (element as unknown as Props)[name] = value;
    } else {
      element.setAttribute(name, value === true ? "" : String(value));
    }
  }
  append(element, children);
  return element;
}

function append(to: Element, children: Child[]): void {
  for (const child of children) {
    if (Array.isArray(child)) append(to, child);
    else if (child !== null && child !== undefined && child !== false) {
      to.append(typeof child === "number" ? String(child) : child);
    }
  }
}

const FOCUSABLE = "a, button, summary, [tabindex]";

/** Returns a value that identifies a control across redraws. */
const identity = (control: Element): string =>
  JSON.stringify([
    control.closest("[data-key]")?.getAttribute("data-key"),
    control.getAttribute("aria-label") ?? control.textContent,
  ]);

/** Replaces the children of `container`. The keyboard focus moves to the equivalent new control. */
export function show(container: Element, ...children: Child[]): void {
  const active = document.activeElement;
  const focused = active && container.contains(active) ? identity(active) : null;
  const staging = document.createElement("div");
  append(staging, children);
  container.replaceChildren(...staging.childNodes);
  if (focused === null) return;
  const controls = [...container.querySelectorAll<HTMLElement>(FOCUSABLE)];
  controls.find((control) => identity(control) === focused)?.focus({ preventScroll: true });
}

/** Returns a code block with a copy button. */
export function copyable(text: string): HTMLElement {
  const button = h("button", { class: "copy", type: "button", onclick: () => void copy() }, "Copy");
  async function copy(): Promise<void> {
    let done = false;
    try {
      // The Clipboard API is unavailable on pages served without TLS.
      await navigator.clipboard.writeText(text);
      done = true;
    } catch {
      getSelection()?.selectAllChildren(code);
      done = document.execCommand("copy");
    }
    button.textContent = done ? "Copied" : "Selected";
    setTimeout(() => (button.textContent = "Copy"), 1500);
  }
  const code = h("pre", null, text);
  return h("div", { class: "copyable" }, code, button);
}

/** Renders a label set as tags, omitting the label names in `hidden`. */
export function labels(labelSet: Record<string, string>, ...hidden: string[]): HTMLElement {
  const visible = Object.entries(labelSet).filter(([name]) => !hidden.includes(name));
  return h(
    "span",
    { class: "labels" },
    visible.map(([name, value]) => [
      name === "__name__"
        ? h("b", { class: "mono" }, value)
        : h("span", { class: "label" }, h("i", null, `${name}=`), value === "" ? '""' : value),
      " ",
    ]),
  );
}

/** Returns a search input that calls `changed` on every keystroke. */
export function filter(placeholder: string, changed: (text: string) => void, value = ""): HTMLInputElement {
  const input = h("input", {
    type: "search",
    placeholder,
    "aria-label": placeholder,
    spellcheck: "false",
    value,
    oninput: () => changed(input.value),
  });
  return input;
}

/** Returns a group of buttons of which exactly one is selected. */
export function segmentedControl<T extends string>(
  name: string,
  options: readonly (readonly [T, string])[],
  selected: T,
  changed: (value: T) => void,
): HTMLElement {
  const buttons = options.map(([value, text]) =>
    h(
      "button",
      {
        type: "button",
        "data-value": value,
        "aria-pressed": String(value === selected),
        onclick: () => {
          for (const [index, button] of buttons.entries()) {
            button.setAttribute("aria-pressed", String(options[index]![0] === value));
          }
          changed(value);
        },
      },
      text,
    ),
  );
  return h("div", { class: "segmented", role: "group", "aria-label": name }, buttons);
}

/** Returns a drop-down list. */
export function dropdown<T extends string>(
  name: string,
  options: readonly (readonly [T, string])[],
  selected: T,
  changed: (value: T) => void,
): HTMLSelectElement {
  const select = h(
    "select",
    { "aria-label": name, onchange: () => changed(select.value as T) },
    options.map(([value, text]) => h("option", { value, selected: value === selected }, text)),
  );
  return select;
}

/** Returns whether the user has selected text in `container`. Redrawing would clear the selection. */
export function hasSelection(container: Element): boolean {
  const selection = getSelection();
  return selection !== null && !selection.isCollapsed && container.contains(selection.anchorNode);
}
