// User preferences stored in this browser: theme, time zone, tenant and token.

/** The base URL of the UI, including any path prefix. */
export const root = new URL(document.baseURI);

/** The tenant that the server uses for requests without `X-Scope-OrgID`. */
export const defaultTenant = document.documentElement.dataset.tenant ?? "";

const listeners = new Set<() => void>();

export type StorageName = "localStorage" | "sessionStorage";

/** Returns a stored value, or an empty string. */
export function read(name: string, storage: StorageName = "localStorage"): string {
  try {
    return window[storage].getItem(`varve:${root.pathname}:${name}`) ?? "";
  } catch {
    return "";
  }
}

/** Stores a value, if the browser allows it. */
export function write(name: string, value: string, storage: StorageName = "localStorage"): void {
  try {
    window[storage].setItem(`varve:${root.pathname}:${name}`, value);
  } catch {
    // Storage is unavailable or full.
  }
}

/** Deletes the stored values whose names start with `prefix`. */
export function remove(prefix: string, storage: StorageName): void {
  try {
    for (const key of Object.keys(window[storage]))
      if (key.startsWith(`varve:${root.pathname}:${prefix}`)) window[storage].removeItem(key);
  } catch {
    // Storage is unavailable.
  }
}

/** A preference that the browser stores. */
class Setting {
  #value: string;

  constructor(
    readonly name: string,
    readonly storage?: StorageName,
  ) {
    this.#value = read(name, storage);
  }

  get value(): string {
    return this.#value;
  }

  set value(value: string) {
    this.#value = value;
    write(this.name, value, this.storage);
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
/** The bearer token of all requests, or empty. It is stored only for this browser tab. */
export const token = new Setting("token", "sessionStorage");

export function onSettingsChange(changed: () => void): void {
  listeners.add(changed);
}
