// The Senders page, which is the home page: each sender's status, lag and refused samples.

import { call, every, query, type Sample } from "./api";
import { segmentedControl, filter, h, hasSelection, show } from "./dom";
import { long, short } from "./format";
import { errorMessage, Expansion, stat } from "./components";
import { senderTable, severity, type Cluster, type Sender, type Size } from "./sender-table";
import { setup } from "./setup";

interface Alert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
}

/** Start of the query for series counts. It reads one sample per target, so it is cheap. */
const SIZE = "sum by (__tenant_id__, cluster, prometheus) (scrape_samples_post_metric_relabeling";

/**
 * Returns the key of a cluster, given a sender or the labels of a series or an alert. Servers without a
 * cluster label count as separate clusters.
 */
const nameOf = (
  item: Partial<Record<"tenant" | "__tenant_id__" | "cluster" | "prometheus", string>>,
): string =>
  JSON.stringify([
    item.__tenant_id__ ?? item.tenant ?? "",
    item.cluster ?? "",
    item.cluster ? "" : (item.prometheus ?? ""),
  ]);

export function senders(container: HTMLElement, signal: AbortSignal): void {
  let all: Sender[] | null = null;
  let collisions = new Map<string, string>();
  let sizes = new Map<string, Size>();
  let search = "";
  let order: "worst" | "name" = "worst";
  let adding = false;

  const stats = h("div", { class: "stats" });
  const title = h("div", { class: "title" }, h("h1", null, "Senders"), stats);
  const problems = h("div", null);
  const list = h("div", { class: "scroll senders" });
  const expansion = new Expansion(draw);
  const add = h("button", { type: "button", onclick: () => ((adding = !adding), draw()) }, "Add a sender");
  const instructions = h("section", { class: "setup" });
  const emptyState = h("div", null, h("h1", null, "No data received yet"), setup(true));
  const tools = h(
    "div",
    { class: "toolbar" },
    filter("Filter by cluster, server or error", (text) => ((search = text.toLowerCase()), draw())),
    segmentedControl(
      "Order",
      [
        ["worst", "Problems first"],
        ["name", "By name"],
      ],
      order,
      (selected) => ((order = selected), draw()),
    ),
    add,
  );
  show(container, title, problems, h("p", { class: "muted" }, "Loading…"));

  function draw(): void {
    if (all === null) return;
    if (all.length === 0) {
      if (!emptyState.isConnected) show(container, emptyState);
      return;
    }
    if (!list.isConnected) show(container, title, problems, tools, instructions, list);
    if (adding !== instructions.childElementCount > 0) show(instructions, adding && setup(false));
    add.setAttribute("aria-expanded", String(adding));

    const clusters = [...Map.groupBy(all, nameOf)].map(([key, senders]): Cluster => ({
      key,
      senders,
      hasCollision: collisions.has(key),
      size: sizes.get(key),
    }));
    const unhealthy = clusters.filter((cluster) => severity(cluster) > 0).length;
    const down = all.filter((sender) => sender.down).length;
    const rate = all.reduce((sum, sender) => sum + sender.samplesPerSecond, 0);
    const series = [...sizes.values()].reduce((sum, size) => sum + size.now, 0);
    show(
      stats,
      stat(clusters.length === 1 ? "cluster" : "clusters", long(clusters.length)),
      unhealthy > 0 && stat("with problems", long(unhealthy), "warn"),
      stat(all.length === 1 ? "server" : "servers", long(all.length)),
      down > 0 && stat("down", long(down), "bad"),
      collisions.size > 0 && stat("with label collisions", long(collisions.size), "bad"),
      stat("samples/s", short(rate)),
      series > 0 && stat("scraped series", short(series)),
    );
    show(
      problems,
      [...collisions.values()].map((text) => h("p", { class: "error" }, text)),
    );

    if (hasSelection(list)) return;
    const text = (sender: Sender): string =>
      [
        sender.tenant,
        sender.cluster,
        sender.prometheus,
        sender.replica,
        sender.lastRefusal,
        ...Object.keys(sender.refused),
      ]
        .join(" ")
        .toLowerCase();
    const visible = clusters
      .filter(({ senders }) => senders.some((sender) => text(sender).includes(search)))
      .sort((a, b) => (order === "worst" ? severity(b) - severity(a) : 0) || a.key.localeCompare(b.key));
    show(
      list,
      senderTable(visible, expansion),
      visible.length === 0 && h("p", { class: "muted" }, "No matches."),
    );
  }

  async function refresh(): Promise<void> {
    try {
      const [response, alerts] = await Promise.all([
        call<Sender[]>("senders", {}, signal),
        call<{ alerts: Alert[] }>("alerts", {}, signal),
      ]);
      const collisionAlerts = alerts.data.alerts.filter(
        (alert) => alert.labels.alertname === "SenderLabelCollision",
      );
      collisions = new Map(
        collisionAlerts.map((alert) => [nameOf(alert.labels), alert.annotations.summary ?? ""]),
      );
      const isFirst = (all ?? []).length === 0 && response.data.length > 0;
      all = response.data;
      draw();
      if (isFirst) refreshSeriesCounts().catch((error: unknown) => signal.aborted || console.error(error));
    } catch (error) {
      if (!signal.aborted) show(list.isConnected ? problems : container, errorMessage(error));
    }
  }

  async function refreshSeriesCounts(): Promise<void> {
    const [now, before] = await Promise.all([query(`${SIZE})`, signal), query(`${SIZE} offset 1d)`, signal)]);
    const totals = (samples: Sample[]): [string, number][] =>
      [...Map.groupBy(samples, ({ metric }) => nameOf(metric))].map(([key, group]) => [
        key,
        group.reduce((sum, { value }) => sum + Number(value?.[1]), 0),
      ]);
    const earlier = new Map(totals(before));
    sizes = new Map(totals(now).map(([key, count]) => [key, { now: count, before: earlier.get(key) }]));
    draw();
  }

  every(3, signal, refresh);
  every(60, signal, refreshSeriesCounts);
}
