// The Senders page, which is the home page: each sender's status, lag and refused samples.

import { call, every, query } from "./api";
import { segmentedControl, filter, h, hasSelection, show, type Child } from "./dom";
import { age, dateTime, long, plural, short } from "./format";
import { errorMessage, stat, state, table, type Column } from "./components";
import { setup } from "./setup";
import { sparkline } from "./sparkline";

/** Lag in seconds above which a sender is shown as behind. */
const BEHIND_SECONDS = 120;

interface Sender {
  /** The tenant of the sender, if several tenants are selected. */
  tenant?: string;
  cluster: string;
  prometheus: string;
  replica: string;
  down: boolean;
  newestSample: string;
  lag: number;
  lastWrite: string;
  samplesPerSecond: number;
  /** Samples per second for each recent minute. */
  rateHistory: number[];
  samples: number;
  refused: Record<string, number>;
  lastRefusal: string;
}

interface Alert {
  labels: Record<string, string>;
  annotations: Record<string, string>;
}

/** The number of series that a sender scrapes, now and one day ago. */
interface Size {
  now: number;
  before?: number;
}

/** Start of the query for series counts. It reads one sample per target, so it is cheap. */
const SIZE = "sum by (__tenant_id__, cluster, prometheus) (scrape_samples_post_metric_relabeling";

const COLUMNS: Column[] = [
  ["State"],
  ["Cluster"],
  ["Server"],
  ["Replica"],
  ["Newest sample", "n", "Age of the newest sample"],
  ["Samples/s", "n"],
  ["Last hour", "n", "Samples per second in each minute of the last hour"],
  ["Series", "n", "Series in the last scrape of the sender's targets"],
  ["24h change", "n"],
  ["Refused samples", "wide"],
];

/** Returns the identity of a sender, given the sender or the labels of one of its series or alerts. */
const nameOf = (
  item: Partial<Record<"tenant" | "__tenant_id__" | "cluster" | "prometheus", string>>,
): string =>
  JSON.stringify([item.__tenant_id__ ?? item.tenant ?? "", item.cluster ?? "", item.prometheus ?? ""]);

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
  const list = h("div", { class: "scroll" });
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

  const hasCollision = (sender: Sender): boolean => collisions.has(nameOf(sender));
  const refusals = (sender: Sender): number => Object.values(sender.refused).reduce((sum, n) => sum + n, 0);
  const severity = (sender: Sender): number =>
    (sender.down ? 8 : 0) +
    (hasCollision(sender) ? 4 : 0) +
    (sender.lag > BEHIND_SECONDS ? 2 : 0) +
    (refusals(sender) > 0 ? 1 : 0);

  function draw(): void {
    if (all === null) return;
    if (all.length === 0) {
      if (!emptyState.isConnected) show(container, emptyState);
      return;
    }
    if (!list.isConnected) show(container, title, problems, tools, instructions, list);
    if (adding !== instructions.childElementCount > 0) show(instructions, adding && setup(false));
    add.setAttribute("aria-expanded", String(adding));

    const clusters = new Set(all.map(({ tenant, cluster }) => nameOf({ tenant, cluster })));
    const down = all.filter((sender) => sender.down).length;
    const rate = all.reduce((sum, sender) => sum + sender.samplesPerSecond, 0);
    const series = [...sizes.values()].reduce((sum, size) => sum + size.now, 0);
    show(
      stats,
      stat(clusters.size === 1 ? "cluster" : "clusters", long(clusters.size)),
      stat(all.length === 1 ? "server" : "servers", long(all.length)),
      down > 0 && stat("down", long(down), "bad"),
      collisions.size > 0 && stat("with label collisions", long(collisions.size), "bad"),
      stat("samples/s", short(rate)),
      series > 0 && stat("series", short(series)),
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
    const byName = (a: Sender, b: Sender): number =>
      [a.cluster, a.prometheus, a.replica]
        .join("\0")
        .localeCompare([b.cluster, b.prometheus, b.replica].join("\0"));
    const visible = all
      .filter((sender) => text(sender).includes(search))
      .sort((a, b) => (order === "worst" ? severity(b) - severity(a) : 0) || byName(a, b));
    show(
      list,
      table(COLUMNS, visible.map(row)),
      visible.length === 0 && h("p", { class: "muted" }, "No matches."),
    );
  }

  function row(sender: Sender): { cells: Child[]; key: string } {
    const size = sizes.get(nameOf(sender));
    const refused = Object.entries(sender.refused).sort(([, a], [, b]) => b - a);
    const named = (name: string): Child => name || h("span", { class: "muted" }, "none");
    const cells = [
      sender.down
        ? state("down", "bad")
        : hasCollision(sender)
          ? state("label collision", "bad")
          : sender.lag > BEHIND_SECONDS
            ? state("behind", "warn")
            : state("up", "good"),
      [h("b", null, named(sender.cluster)), sender.tenant && h("small", null, " ", sender.tenant)],
      named(sender.prometheus),
      named(sender.replica),
      h("span", { title: dateTime(Date.parse(sender.newestSample)) }, age(sender.lag)),
      short(sender.samplesPerSecond),
      rateGraph(sender),
      size ? short(size.now) : "–",
      growth(size),
      refused.length > 0 && [
        refused.map(([reason, count]) =>
          h("span", { class: "label", title: long(count) }, `${reason} ${short(count)}`),
        ),
        // Strip the summary of the last request, because the counts are shown separately.
        h("small", null, sender.lastRefusal.replace(/^.*?, all others were written\. Refused: /, "")),
      ],
    ];
    return { cells, key: sender.cluster };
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
      if (isFirst) void refreshSeriesCounts();
    } catch (error) {
      if (!signal.aborted) show(list.isConnected ? problems : container, errorMessage(error));
    }
  }

  async function refreshSeriesCounts(): Promise<void> {
    const [now, before] = await Promise.all([query(`${SIZE})`, signal), query(`${SIZE} offset 1d)`, signal)]);
    sizes = new Map(now.map((item) => [nameOf(item.metric), { now: Number(item.value?.[1]) }]));
    for (const item of before) {
      const size = sizes.get(nameOf(item.metric));
      if (size) size.before = Number(item.value?.[1]);
    }
    draw();
  }

  every(3, signal, refresh);
  every(60, signal, refreshSeriesCounts);
}

/** Renders the sender's ingestion rate over the last hour. */
function rateGraph({ rateHistory: rates }: Sender): Child {
  const description = `Between ${short(Math.min(...rates))} and ${short(Math.max(...rates))} samples/s in the last ${plural(rates.length, "minute")}`;
  return rates.length > 0 && sparkline(rates, 60, description);
}

/** Renders the change in a sender's series count over the last day. */
function growth(size: Size | undefined): Child {
  if (!size?.before) return "–";
  const ratio = size.now / size.before - 1;
  const text = `${ratio < 0 ? "−" : "+"}${Math.abs(ratio * 100).toFixed(Math.abs(ratio) < 0.1 ? 1 : 0)} %`;
  return h("span", { class: ratio > 0.25 ? "warn-text" : "", title: `${long(size.before)} a day ago` }, text);
}
