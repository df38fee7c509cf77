// User preferences stored in this browser: theme, time zone and tenant.

/** The base URL of the UI, including any path prefix. */
export const root = new URL(document.baseURI);

/** The tenant that the server uses for requests without `X-Scope-OrgID`. */
export const defaultTenant = document.documentElement.dataset.tenant ?? "";

const listeners = new Set<() => void>();

function read(name: string): string {
  try {
    return localStorage.getItem(`varve:${root.pathname}:${name}`) ?? "";
  } catch {
    return "";
  }
}

/** A preference that is persisted in `localStorage`. */
class Setting {
  #value: string;

  constructor(readonly name: string) {
    this.#value = read(name);
  }

  get value(): string {
    return this.#value;
  }

  set value(value: string) {
    this.#value = value;
    try {
      localStorage.setItem(`varve:${root.pathname}:${this.name}`, value);
    } catch {
      // Storage is unavailable, so the value lasts only until the page is reloaded.
    }
    for (const changed of listeners) changed();
  }
}

/** The selected tenant. Empty means `defaultTenant`. */
export const tenant = new Setting("tenant");
/** `utc`, or empty for the browser's time zone. */
export const zone = new Setting("zone");
/** `light`, `dark`, or empty for the system preference. */
export const theme = new Setting("theme");

export function onSettingsChange(changed: () => void): void {
  listeners.add(changed);
}

/** Returns whether the dark theme is active. */
export function dark(): boolean {
  return theme.value === "" ? matchMedia("(prefers-color-scheme: dark)").matches : theme.value === "dark";
}
