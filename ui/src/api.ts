// Client for the HTTP API. Requests use the tenant that the user has selected.

import { root, tenant, token } from "./settings";

export interface ApiResponse<T> {
  data: T;
  warnings: string[];
  infos: string[];
  /** Completeness of the result, if the server reports it. */
  coverage: Coverage | null;
  /** Duration of the request in milliseconds. */
  durationMs: number;
  /** The response body. */
  text: string;
}

export interface Coverage {
  complete?: boolean;
  resolutions?: string[];
  missing_clusters?: string[];
  /** Number of missing clusters that `missing_clusters` omits. */
  more_missing_clusters?: number;
  [more: string]: unknown;
}

/** A node that did not respond to a request for the whole cluster. */
export interface Unreachable {
  node: number;
  name: string;
  error: string;
}

/** An error response from the API, or a network error with status 0. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly kind: string,
    message: string,
  ) {
    super(message);
  }
}

/**
 * Returns whether a request to a route for the whole cluster was denied. These routes require access to all
 * tenants, and a proxy may not forward them.
 */
export const isInaccessible = (error: unknown): boolean =>
  error instanceof ApiError && [403, 404].includes(error.status);

export type Params = [string, string][] | Record<string, string>;

type Call = [route: string, params?: Params, signal?: AbortSignal, method?: "GET" | "POST"];

/** The base URL of the UI without a final tenant or `/prometheus` prefix. */
const unprefixedRoot = new URL(root);
unprefixedRoot.pathname = root.pathname.replace(/(\/tenant\/[^/]+)?(\/prometheus)?\/$/, "/");

/** Calls a route under `api/v1/`. POST sends the parameters as a form, which suits long values. */
export const call = <T>(...request: Call): Promise<ApiResponse<T>> => send(root, tenant.value, ...request);

/** Calls a route for the tenant `id` instead of the selected tenant. */
export const callAs = <T>(id: string, ...request: Call): Promise<ApiResponse<T>> =>
  send(root, id, ...request);

let unauthenticated = (_message: string): void => {};

/** Sets the function that runs when Varve rejects a request because it lacks valid credentials. */
export function onUnauthenticated(listener: (message: string) => void): void {
  unauthenticated = listener;
}

/**
 * Calls a route for the whole cluster, which is not served under a tenant or `/prometheus` prefix. The base
 * URL is tried first, because a proxy may have stripped a prefix of the same form.
 */
export async function callCluster<T>(...request: Call): Promise<ApiResponse<T>> {
  try {
    return await call<T>(...request);
  } catch (error) {
    const isMissing = error instanceof ApiError && error.status === 404;
    if (!isMissing || unprefixedRoot.href === root.href) throw error;
    return send<T>(unprefixedRoot, tenant.value, ...request).catch((outside: unknown) => {
      // If the proxy forwards only the prefix, the response is not from Varve.
      throw outside instanceof ApiError && ["", "unreachable"].includes(outside.kind) ? error : outside;
    });
  }
}

async function send<T>(
  base: URL,
  tenantId: string,
  ...[route, params = {}, signal, method = "GET"]: Call
): Promise<ApiResponse<T>> {
  const url = new URL(`api/v1/${route}`, base);
  const form = new URLSearchParams(params);
  const headers: Record<string, string> = { Accept: "application/json" };
  // Behind a plain HTTP proxy, only this header shows that the request is not from another origin.
  headers["X-Varve-UI"] = "1";
  if (tenantId !== "") headers["X-Scope-OrgID"] = tenantId;
  const sentToken = token.value;
  if (sentToken !== "") headers.Authorization = `Bearer ${sentToken}`;
  if (method === "GET") url.search = form.toString();
  const startedAt = performance.now();
  let response: Response;
  try {
    response = await fetch(url, { method, headers, signal, body: method === "POST" ? form : undefined });
  } catch (error) {
    if (signal?.aborted) throw error;
    throw new ApiError(0, "unreachable", `Failed to connect to ${root.host}.`);
  }
  const text = await response.text();
  const durationMs = performance.now() - startedAt;
  let body: {
    status?: string;
    error?: string;
    errorType?: string;
    data?: T;
    warnings?: string[];
    infos?: string[];
  };
  try {
    body = response.status === 204 ? { status: "success" } : JSON.parse(text);
  } catch {
    throw new ApiError(response.status, "", `${response.status} ${text.slice(0, 500)}`);
  }
  if (body.status !== "success") {
    const isChallenge = response.status === 401 && response.headers.has("WWW-Authenticate");
    if (isChallenge && sentToken === token.value) unauthenticated(body.error ?? "");
    throw new ApiError(response.status, body.errorType ?? "", body.error ?? `status ${response.status}`);
  }
  const coverageHeader = response.headers.get("X-Varve-Coverage");
  return {
    data: body.data as T,
    warnings: body.warnings ?? [],
    infos: body.infos ?? [],
    coverage: coverageHeader ? (JSON.parse(coverageHeader) as Coverage) : null,
    durationMs,
    text,
  };
}

/** One sample of an instant vector. */
export interface Sample {
  metric: Record<string, string>;
  value?: [number, string];
  histogram?: [number, Histogram];
}

export interface Histogram {
  count: string;
  sum: string;
  buckets?: [number, string, string, string][];
}

/** One series of a range query. Times are in seconds. */
export interface RangeSeries {
  metric: Record<string, string>;
  values?: [number, string][];
  histograms?: [number, Histogram][];
}

/** Runs an instant query and returns its samples. */
export async function query(text: string, signal?: AbortSignal): Promise<Sample[]> {
  const answer = await call<{ result: Sample[] }>("query", { query: text }, signal, "POST");
  return answer.data.result;
}

/** Runs `task` periodically until `signal` aborts. Pauses while the browser tab is hidden. */
export function every(seconds: number, signal: AbortSignal, task: () => Promise<unknown>): void {
  let timer = 0;
  const tick = async (): Promise<void> => {
    clearTimeout(timer);
    await task().catch((error: unknown) => {
      if (!signal.aborted) console.error(error);
    });
    if (!signal.aborted && !document.hidden) timer = setTimeout(tick, seconds * 1000);
  };
  document.addEventListener("visibilitychange", () => document.hidden || void tick(), { signal });
  signal.addEventListener("abort", () => clearTimeout(timer));
  void tick();
}
