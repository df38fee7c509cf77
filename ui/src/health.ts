// What is wrong, whom it hurts, and what to type; then the nodes.

import { call, every } from "./api";
import { copyable, h, selecting, show, type Child } from "./dom";
import { age, bytes, dateTime, long, short } from "./format";
import { failure, figure, state, table, type Column } from "./parts";
import { queries } from "./queries";
import { root } from "./settings";

interface Problem {
  what: string;
  hurts: string;
  remedy: string;
  /** What to type, where that does not stand in the remedy. */
  command?: string;
}

interface Node {
  node: number;
  address: string;
  zone: string;
  roles: string[];
  sinceMs: number;
  leaving: boolean;
  answers: boolean;
  silentSinceMs: number;
  partitions: number[];
  held: number[];
  atRisk: number[];
}

interface Cluster {
  cluster: string;
  version: number;
  node: number;
  controller: number;
  partitions: number;
  nodes: Node[];
  problems: Problem[];
  moving: number;
}

interface Block {
  minTime: number;
  stats: { numSamples: number; numSeries: number };
  setAside?: string;
  ulid: string;
}

interface Rules {
  groups: { name: string; rules: { name: string; health: string; lastError?: string }[] }[];
}

interface Alerts {
  alerts: { labels: Record<string, string>; annotations: Record<string, string> }[];
}

/** What is shown of this process. */
const METRICS =
  "process_.*|varve_ingester_(disk_used_ratio|unshipped_cuts)|varve_compactor_(read|written)_bytes_total";

const NODES: Column[] = [
  ["State"],
  ["Node", "n"],
  ["Address"],
  ["Zone"],
  ["Roles", "wide"],
  ["Partitions", "n"],
  ["Holds", "n", "Partitions of which it has samples that have not shipped"],
  ["At risk", "n", "Partitions whose newest samples would be lost with its disk"],
  ["Since", "n"],
];

/** A server that is silent or behind, or of which there are several under one name. */
function ofSender({ labels, annotations }: Alerts["alerts"][number]): Problem {
  const { cluster = "", prometheus = "" } = labels;
  const what = annotations.summary ?? "";
  if (labels.alertname === "SendersMixed") return { what, hurts: "queries over these clusters", remedy: "" };
  const hurts = `dashboards and alerts of ${cluster || prometheus}`;
  if (labels.alertname === "SenderBehind")
    return { what, hurts, remedy: "see on the page Senders what is refused" };
  const forget = new URL("api/v1/admin/senders/forget", root);
  forget.search = new URLSearchParams({ cluster, prometheus }).toString();
  return {
    what,
    hurts,
    remedy: "see that it runs, and what its log says of remote write; if it is no more:",
    command: `curl -X POST '${forget}'`,
  };
}

/** What is wrong beside the nodes: with senders, rules and blocks of the tenant. */
async function ofTenant(signal: AbortSignal): Promise<Problem[]> {
  const none = (): null => null;
  const [alerts, rules, blocks] = await Promise.all([
    call<Alerts>("alerts", {}, signal).catch(none),
    call<Rules>("rules", { exclude_alerts: "true" }, signal).catch(none),
    call<{ blocks: Block[] }>("status/tsdb/blocks", {}, signal).catch(none),
  ]);
  const senders = (alerts?.data.alerts ?? []).filter(({ labels }) =>
    /^Senders?(Silent|Behind|Mixed)$/.test(labels.alertname ?? ""),
  );
  const failing = (rules?.data.groups ?? []).flatMap((group) =>
    group.rules.filter((rule) => rule.health === "err").map((rule) => ({ ...rule, group: group.name })),
  );
  const aside = (blocks?.data.blocks ?? []).filter((block) => block.setAside !== undefined);
  return [
    ...senders.map(ofSender),
    ...failing.map((rule) => ({
      what: `rule ${rule.name} of group ${rule.group} fails`,
      hurts: "whoever waits for its alerts or series",
      remedy: `see to what it says: ${rule.lastError ?? ""}`,
    })),
    ...aside.map((block) => ({
      what: `block ${block.ulid} cannot be read: ${block.setAside}`,
      hurts: `queries of ${dateTime(block.minTime)} and after lack its samples`,
      remedy: "",
    })),
  ];
}

/** What to do, with the command to copy. */
function remedy({ remedy: text, command }: Problem): Child {
  const within = /varve (cluster|tools) [^;,]+$/.exec(text);
  if (command) return [text, copyable(command)];
  return within ? [text.slice(0, within.index).trim(), copyable(within[0])] : text;
}

export function health(within: HTMLElement, signal: AbortSignal): void {
  const figures = h("div", { class: "figures" });
  const problems = h("div", null);
  const nodes = h("div", { class: "scroll" });
  const asked = h("div", null);
  const process = h("div", null);
  show(
    within,
    h("div", { class: "title" }, h("h1", null, "Health"), figures),
    problems,
    h("h2", null, "Nodes"),
    nodes,
    asked,
    process,
  );

  function draw({ nodes: all, partitions, moving, controller, node }: Cluster, found: Problem[]): void {
    const silent = all.filter((node) => !node.answers).length;
    show(
      figures,
      figure(all.length === 1 ? "node" : "nodes", long(all.length)),
      silent > 0 && figure("silent", long(silent), "bad"),
      figure("partitions", long(partitions)),
      moving > 0 && figure("moving", long(moving), "warn"),
    );
    if (!selecting(problems)) {
      show(
        problems,
        found.length === 0
          ? h("p", { class: "fine" }, state("All is well", "good"))
          : h(
              "ol",
              { class: "problems" },
              found.map((problem) =>
                h(
                  "li",
                  { class: problem.hurts === "" ? "mild" : "" },
                  h("b", null, problem.what),
                  problem.hurts !== "" && h("div", null, h("small", null, "Hurts "), problem.hurts),
                  problem.remedy !== "" && h("div", null, h("small", null, "Do "), remedy(problem)),
                ),
              ),
            ),
      );
    }
    if (selecting(nodes)) return;
    show(
      nodes,
      table(
        NODES,
        all.map((one) => ({
          key: String(one.node),
          cells: [
            one.answers
              ? state(one.leaving ? "leaves" : "answers", one.leaving ? "warn" : "good")
              : state("silent", "bad"),
            one.node,
            [
              one.address,
              one.node === node && h("small", null, " (asked)"),
              one.node === controller && h("small", null, " (controller)"),
            ],
            one.zone,
            one.roles.join(", "),
            one.partitions.length,
            one.held.length,
            one.atRisk.length > 0
              ? h("span", { class: all.length > 2 ? "warn-text" : "" }, one.atRisk.length)
              : "0",
            one.answers
              ? h("span", { title: dateTime(one.sinceMs) }, age((Date.now() - one.sinceMs) / 1000))
              : `silent for ${age((Date.now() - one.silentSinceMs) / 1000)}`,
          ],
        })),
      ),
    );
  }

  /** What is wrong beside the nodes, which costs more to ask. */
  let others: Problem[] | null = null;

  async function refresh(): Promise<void> {
    try {
      others ??= await ofTenant(signal);
      const cluster = await call<Cluster>("admin/cluster", {}, signal);
      const own = others;
      const rest = cluster.data.problems.filter(({ what }) => !own.some((known) => known.what === what));
      draw(cluster.data, [...rest, ...own]);
    } catch (error) {
      if (!signal.aborted) show(problems, failure(error));
    }
  }

  /** What the tenant has, and what answers here. */
  async function about(): Promise<void> {
    if (others !== null) others = await ofTenant(signal);
    const none = (): null => null;
    const [build, run, blocks, metrics] = await Promise.all([
      call<Record<string, string>>("status/buildinfo", {}, signal).catch(none),
      call<Record<string, string>>("status/runtimeinfo", {}, signal).catch(none),
      call<{ blocks: Block[] }>("status/tsdb/blocks", {}, signal).catch(none),
      call<Family[]>("status/self_metrics", { metric_name_pattern: METRICS }, signal).catch(none),
    ]);
    const value = (name: string): number => {
      const metric = metrics?.data.find((family) => family.name === name)?.metric[0];
      return Number(metric?.gauge?.value ?? metric?.counter?.value ?? 0);
    };
    const listed = blocks?.data.blocks ?? [];
    const oldest = Math.min(...listed.map((block) => block.minTime));
    const memory = value("process_resident_memory_bytes");
    const disk = value("varve_ingester_disk_used_ratio");
    const waiting = value("varve_ingester_unshipped_cuts");
    const compacted = value("varve_compactor_read_bytes_total");
    const rows: [string, Child][] = [
      ["Version", `${build?.data.varveVersion ?? "?"}, speaks as Prometheus ${build?.data.version ?? "?"}`],
      ["Started", run && dateTime(Date.parse(run.data.startTime ?? ""))],
      ["Host", run?.data.hostname],
      ["Memory", memory > 0 && bytes(memory)],
      [
        "Open files",
        value("process_open_fds") > 0 &&
          `${long(value("process_open_fds"))} of ${long(value("process_max_fds"))}`,
      ],
      [
        "Disk",
        disk > 0 && [
          `${(100 * disk).toFixed(0)} % in use`,
          waiting > 0 && `, ${long(waiting)} ${waiting === 1 ? "window waits" : "windows wait"} to ship`,
        ],
      ],
      [
        "Compaction",
        compacted > 0 &&
          `${bytes(compacted)} of blocks made ${bytes(value("varve_compactor_written_bytes_total"))} since the start`,
      ],
      [
        "Blocks",
        blocks &&
          (listed.length === 0
            ? "none yet: samples ship about every two hours"
            : `${long(listed.length)} with ${short(listed.reduce((sum, block) => sum + block.stats.numSamples, 0))} samples, back to ${dateTime(oldest)}`),
      ],
    ];
    show(
      process,
      h("h2", null, "This process"),
      h(
        "dl",
        null,
        rows.filter(([, value]) => value).map(([name, value]) => [h("dt", null, name), h("dd", null, value)]),
      ),
      h(
        "p",
        null,
        h("a", { href: new URL("ui/licenses.txt", root).href }, "Licences of what these pages are made from"),
      ),
    );
  }

  every(5, signal, refresh);
  // A process without queries has none to show.
  every(5, signal, async () => selecting(asked) || queries(asked, signal).catch(() => show(asked)));
  every(10, signal, about);
}

interface Family {
  name: string;
  metric: { gauge?: { value: number }; counter?: { value: number } }[];
}
