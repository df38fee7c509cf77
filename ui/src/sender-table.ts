// The table of the Senders page. Each cluster has one row, which expands to the cluster's servers.

import { refusalCounts, state, table, type Column, type Expansion, type Row } from "./components";
import { h, type Child } from "./dom";
import { age, dateTime, long, plural, short } from "./format";
import { sparkline } from "./sparkline";

/** Lag in seconds above which a sender is shown as behind. */
const BEHIND_SECONDS = 120;

export interface Sender {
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
  recentlyRefused: boolean;
  /** The periods that no replica has delivered. Release 0.2.0 omits the field. */
  gaps?: { start: string; end: string }[];
}

/** The number of series that a sender scrapes, now and one day ago. */
export interface Size {
  now: number;
  before?: number;
}

/** The senders of one cluster. */
export interface Cluster {
  key: string;
  senders: Sender[];
  hasCollision: boolean;
  size?: Size;
}

/** Returns the columns for rate graphs that cover `minutes`. */
const columns = (minutes: number): Column[] => [
  ["State"],
  ["Cluster", "text"],
  ["Servers"],
  ["Newest sample", "n", "Age of the newest sample"],
  ["Samples/s", "n", "Includes the duplicates of HA pairs"],
  [minutes < 60 ? `Last ${minutes} min` : "Last hour", "n", "Samples per second in each minute"],
  ["Scraped series", "n", "Series in the last scrape of the cluster's targets"],
  ["24h change", "n"],
  ["Gaps", "n", "Periods that no replica has delivered"],
  ["Refused samples", "wide"],
];

/** The states and their colors, most severe first. */
const STATES = {
  down: "bad",
  "label collision": "bad",
  "server down": "bad",
  behind: "warn",
  "samples refused": "warn",
  "replica down": "warn",
  "replica behind": "warn",
  gaps: "warn",
  up: "good",
} as const;

/** Groups the senders that scrape the same targets. */
const haGroups = (senders: Sender[]): Sender[][] => [
  ...Map.groupBy(senders, ({ prometheus }) => prometheus).values(),
];

/** Returns the sender that determines the cluster's lag. One server of each HA pair suffices. */
const slowest = (senders: Sender[]): Sender =>
  haGroups(senders)
    .map((group) => group.reduce((a, b) => (a.lag <= b.lag ? a : b)))
    .reduce((a, b) => (a.lag >= b.lag ? a : b));

function stateOf({ senders, hasCollision }: Cluster): keyof typeof STATES {
  const isDown = ({ down }: Sender): boolean => down;
  const isBehind = ({ lag }: Sender): boolean => lag > BEHIND_SECONDS;
  if (senders.every(isDown)) return "down";
  if (hasCollision) return "label collision";
  if (haGroups(senders).some((group) => group.every(isDown))) return "server down";
  if (isBehind(slowest(senders))) return "behind";
  if (senders.some(({ recentlyRefused }) => recentlyRefused)) return "samples refused";
  if (senders.some(isDown)) return "replica down";
  if (senders.some(isBehind)) return "replica behind";
  return senders.some(({ gaps }) => gaps?.length) ? "gaps" : "up";
}

/** Returns 0 for a healthy cluster, and a larger number for a more severe problem. */
export const severity = (cluster: Cluster): number => Object.keys(STATES).reverse().indexOf(stateOf(cluster));

export function senderTable(clusters: Cluster[], expansion: Expansion): HTMLElement {
  const named = (name: string): Child => name || h("span", { class: "muted" }, "none");
  // The histories restart with the ruler. All graphs share the period of the longest history.
  const minutes = Math.max(1, historyLength(clusters.flatMap(({ senders }) => senders)));
  const rows = clusters.flatMap((item): Row[] => {
    const { key, senders } = item;
    const { cluster, tenant, prometheus } = senders[0]!;
    const name = [
      h("b", null, named(cluster)),
      h("small", null, " ", cluster === "" && prometheus, " ", tenant),
    ];
    const servers = (expansion.has(key) ? senders : []).map((sender) => ({
      cells: cells({ key, senders: [sender], hasCollision: false }, minutes, [
        named(sender.prometheus),
        h("small", { class: "below" }, sender.replica),
      ]),
      isDetail: true,
    }));
    return [
      {
        key: cluster,
        cells: cells(item, minutes, name, expansion.button(key, plural(senders.length, "server"))),
      },
      ...servers,
    ];
  });
  return table(columns(minutes), rows);
}

function cells(cluster: Cluster, minutes: number, name: Child, button?: Child): Child[] {
  const { senders, size } = cluster;
  const [current, { newestSample, lag }] = [stateOf(cluster), slowest(senders)];
  return [
    state(current, STATES[current]),
    name,
    button,
    h("span", { title: dateTime(Date.parse(newestSample)) }, age(lag)),
    short(senders.reduce((sum, sender) => sum + sender.samplesPerSecond, 0)),
    rateGraph(senders, minutes),
    size ? short(size.now) : "–",
    growth(size),
    gapList(senders),
    refusals(senders),
  ];
}

/** Renders the number of gaps, with their periods in a tooltip. Replicas share their gaps. */
function gapList(senders: Sender[]): Child {
  const gaps = haGroups(senders).flatMap(([first]) => first?.gaps ?? []);
  const periods = gaps.map(({ start, end }) =>
    [start, end].map((time) => dateTime(Date.parse(time))).join(" to "),
  );
  if (periods.length === 0) return "–";
  return h(
    "span",
    { class: "warn-text", title: periods.join("\n") },
    long(periods.length),
    h("small", { class: "below" }, `last at ${dateTime(Date.parse(gaps.at(-1)!.start))}`),
  );
}

function refusals(senders: Sender[]): Child {
  const counts = new Map<string, number>();
  for (const [reason, count] of senders.flatMap(({ refused }) => Object.entries(refused)))
    counts.set(reason, (counts.get(reason) ?? 0) + count);
  const last =
    senders.find((sender) => sender.recentlyRefused) ?? senders.find((sender) => sender.lastRefusal);
  // Strip the summary of the last request, because the counts are shown separately.
  const message = last?.lastRefusal.replace(/^.*?, all others were written\. Refused: /, "");
  return [refusalCounts(counts), message && h("div", { class: "muted excerpt", title: message }, message)];
}

const historyLength = (senders: Sender[]): number =>
  senders.reduce((max, { rateHistory }) => Math.max(max, rateHistory.length), 0);

/** Renders the senders' total ingestion rate over the last `minutes`. */
function rateGraph(senders: Sender[], minutes: number): Child {
  const length = historyLength(senders);
  const rates = Array.from({ length }, (_, i) =>
    senders.reduce((sum, { rateHistory }) => sum + (rateHistory.at(i - length) ?? 0), 0),
  );
  const description = `Between ${short(Math.min(...rates))} and ${short(Math.max(...rates))} samples/s in the last ${plural(rates.length, "minute")}`;
  return rates.length > 0 && sparkline(rates, minutes, description);
}

/** Renders the change in a cluster's series count over the last day. */
function growth(size: Size | undefined): Child {
  if (!size?.before) return "–";
  const ratio = size.now / size.before - 1;
  const text = `${ratio < 0 ? "−" : "+"}${Math.abs(ratio * 100).toFixed(Math.abs(ratio) < 0.1 ? 1 : 0)} %`;
  return h("span", { class: ratio > 0.25 ? "warn-text" : "", title: `${long(size.before)} a day ago` }, text);
}
