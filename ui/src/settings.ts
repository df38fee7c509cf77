// User preferences stored in this browser: theme, time zone and tenant.

/** The base URL of the UI, including any path prefix. */
export const root = new URL(document.baseURI);

/** The tenant that the server uses for requests without `X-Scope-OrgID`. */
export const defaultTenant = document.documentElement.dataset.tenant ?? "";

const listeners = new Set<() => void>();

/** Returns a value from `localStorage`, or an empty string. */
export function read(name: string): string {
  try {
    return localStorage.getItem(`varve:${root.pathname}:${name}`) ?? "";
  } catch {
    return "";
  }
}

/** Stores a value in `localStorage`, if the browser allows it. */
export function write(name: string, value: string): void {
  try {
    localStorage.setItem(`varve:${root.pathname}:${name}`, value);
  } catch {
    // Storage is unavailable or full.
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
    write(this.name, value);
    for (const changed of listeners) changed();
  }

  /** Sets the value for this browser tab only, without notifying the listeners. */
  override(value: string): void {
    this.#value = value;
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
