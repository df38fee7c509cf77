// The list of running queries and the slowest queries of the last hour on this process.

import { call } from "./api";
import { h, show, type Child } from "./dom";
import { age, dateTime } from "./format";
import { errorMessage, table, type Column } from "./components";

interface Query {
  id: number;
  tenant: string;
  query: string;
  startMs: number;
  endMs: number;
  stepMs: number;
  startedAtMs: number;
  seconds: number;
  address: string;
  agent: string;
  user: string;
  dashboard: string;
  panel: string;
}

const COLUMNS: Column[] = [
  ["Duration", "n"],
  ["Tenant"],
  ["Query", "wide"],
  ["Range", "n", "Time range of the query"],
  ["Grafana", undefined, "User, dashboard and panel reported by Grafana"],
  ["Client", undefined, "IP address and user agent"],
  ["Started", "n"],
  [""],
];

function row(entry: Query, action: Child): { key: string; cells: Child[] } {
  const origin = [entry.user, entry.dashboard, entry.panel].filter((part) => part !== "").join(" / ");
  return {
    key: String(entry.id),
    cells: [
      `${entry.seconds.toFixed(entry.seconds < 10 ? 2 : 0)} s`,
      entry.tenant,
      h("code", null, entry.query),
      entry.stepMs === 0 ? "instant" : age((entry.endMs - entry.startMs) / 1000),
      origin,
      [entry.address, entry.agent !== "" && h("small", null, ` ${entry.agent}`)],
      dateTime(entry.startedAtMs),
      action,
    ],
  };
}

/** Fetches and renders the list, with a cancel button for each running query. */
export async function activeQueries(container: HTMLElement, signal: AbortSignal): Promise<void> {
  const { data } = await call<{ running: Query[]; slowest: Query[] }>("admin/queries", {}, signal);

  function cancelButton({ id }: Query): HTMLElement {
    const button = h("button", { type: "button", onclick: () => void cancel() }, "Cancel");
    async function cancel(): Promise<void> {
      button.disabled = true;
      // Ignore errors: the query may have finished in the meantime.
      await call(`admin/queries/cancel?id=${id}`, {}, signal, "POST").catch(() => null);
      await activeQueries(container, signal).catch((error: unknown) => show(container, errorMessage(error)));
    }
    return button;
  }

  const all = [
    ...data.running.map((entry) => row(entry, cancelButton(entry))),
    ...data.slowest.map((entry) => row(entry, "")),
  ];
  show(
    container,
    h("h2", null, "Queries on this process"),
    all.length === 0
      ? h("p", null, "No queries in the last hour.")
      : h("div", { class: "scroll" }, table(COLUMNS, all)),
  );
}
