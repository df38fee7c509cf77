// The Health page: current problems with their impact and fix, the nodes, and this process.

import { call, every } from "./api";
import { copyable, h, hasSelection, show, type Child } from "./dom";
import { age, bytes, dateTime, long, short } from "./format";
import { errorMessage, stat, state, table, type Column } from "./components";
import { activeQueries } from "./active-queries";
import { root } from "./settings";

interface Problem {
  summary: string;
  impact: string;
  remedy: string;
  /** A command to run, if the remedy does not contain one. */
  command?: string;
}

interface Node {
  node: number;
  name: string;
  address: string;
  zone: string;
  roles: string[];
  sinceMs: number;
  leaving: boolean;
  up: boolean;
  downSinceMs: number;
  partitions: number[];
  storedPartitions: number[];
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
  quarantineReason?: string;
  ulid: string;
}

interface Rules {
  groups: { name: string; rules: { name: string; health: string; lastError?: string }[] }[];
}

interface Alerts {
  alerts: { labels: Record<string, string>; annotations: Record<string, string> }[];
}

/** Pattern of the process metrics that the page displays. */
const METRICS =
  "process_.*|varve_ingester_(disk_used_ratio|unshipped_cuts)|varve_compactor_(read|written)_bytes_total";

const NODES: Column[] = [
  ["State"],
  ["ID", "n"],
  ["Name"],
  ["Address"],
  ["Zone"],
  ["Roles", "wide"],
  ["Partitions", "n"],
  ["Stored", "n", "Partitions with unshipped samples on this node"],
  ["At risk", "n", "Partitions whose latest samples would be lost if this node's disk failed"],
  ["Age", "n", "Time since the node joined the cluster"],
];

/** Converts a sender alert to a problem. */
function senderProblem({ labels, annotations }: Alerts["alerts"][number]): Problem {
  const { cluster = "", prometheus = "" } = labels;
  const summary = annotations.summary ?? "";
  if (labels.alertname === "SenderLabelCollision")
    return { summary, impact: "queries mix the series of these clusters", remedy: "" };
  const impact = `dashboards and alerts for ${cluster || prometheus} lack recent data`;
  if (labels.alertname === "SenderBehind")
    return { summary, impact, remedy: "check the Senders page for refused samples" };
  const forget = new URL("api/v1/admin/senders/forget", root);
  forget.search = new URLSearchParams({ cluster, prometheus }).toString();
  return {
    summary,
    impact,
    remedy:
      "check that the sender is running and look for remote write errors in its log. If it was decommissioned, run:",
    command: `curl -X POST '${forget}'`,
  };
}

/** Fetches the tenant's problems with senders, rules and blocks. */
async function fetchTenantProblems(signal: AbortSignal): Promise<Problem[]> {
  const none = (): null => null;
  const [alerts, rules, blocks] = await Promise.all([
    call<Alerts>("alerts", {}, signal).catch(none),
    call<Rules>("rules", { exclude_alerts: "true" }, signal).catch(none),
    call<{ blocks: Block[] }>("status/tsdb/blocks", {}, signal).catch(none),
  ]);
  const senders = (alerts?.data.alerts ?? []).filter(({ labels }) =>
    /^Sender(Down|Behind|LabelCollision)$/.test(labels.alertname ?? ""),
  );
  const failing = (rules?.data.groups ?? []).flatMap((group) =>
    group.rules.filter((rule) => rule.health === "err").map((rule) => ({ ...rule, group: group.name })),
  );
  const quarantined = (blocks?.data.blocks ?? []).filter((block) => block.quarantineReason !== undefined);
  return [
    ...senders.map(senderProblem),
    ...failing.map((rule) => ({
      summary: `rule ${rule.name} in group ${rule.group} is failing`,
      impact: "the rule produces no alerts or series",
      remedy: `resolve the evaluation error: ${rule.lastError ?? ""}`,
    })),
    ...quarantined.map((block) => ({
      summary: `block ${block.ulid} is quarantined: ${block.quarantineReason}`,
      impact: `queries omit the block's samples, which start at ${dateTime(block.minTime)}`,
      remedy: "",
    })),
  ];
}

/** Renders a remedy, with its command in a copyable block. */
function remedy({ remedy: text, command }: Problem): Child {
  const match = /varve (cluster|tools) [^;,]+$/.exec(text);
  if (command) return [text, copyable(command)];
  return match ? [text.slice(0, match.index).trim(), copyable(match[0])] : text;
}

export function health(container: HTMLElement, signal: AbortSignal): void {
  const stats = h("div", { class: "stats" });
  const problems = h("div", null);
  const nodes = h("div", { class: "scroll" });
  const queryList = h("div", null);
  const process = h("div", null);
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Health"), stats),
    problems,
    h("h2", null, "Nodes"),
    nodes,
    queryList,
    process,
  );

  function draw({ nodes: all, partitions, moving, controller, node }: Cluster, allProblems: Problem[]): void {
    const down = all.filter((node) => !node.up).length;
    show(
      stats,
      stat(all.length === 1 ? "node" : "nodes", long(all.length)),
      down > 0 && stat("down", long(down), "bad"),
      stat("partitions", long(partitions)),
      moving > 0 && stat("partitions moving", long(moving), "warn"),
    );
    if (!hasSelection(problems)) {
      show(
        problems,
        allProblems.length === 0
          ? h("p", { class: "healthy" }, state("No problems detected", "good"))
          : h(
              "ol",
              { class: "problems" },
              allProblems.map((problem) =>
                h(
                  "li",
                  { class: problem.impact === "" ? "minor" : "" },
                  h("b", null, problem.summary),
                  problem.impact !== "" && h("div", null, h("small", null, "Impact: "), problem.impact),
                  problem.remedy !== "" && h("div", null, h("small", null, "Fix: "), remedy(problem)),
                ),
              ),
            ),
      );
    }
    if (hasSelection(nodes)) return;
    show(
      nodes,
      table(
        NODES,
        all.map((member) => ({
          key: String(member.node),
          cells: [
            member.up
              ? state(member.leaving ? "draining" : "up", member.leaving ? "warn" : "good")
              : state("down", "bad"),
            member.node,
            member.name,
            [
              member.address,
              member.node === node && h("small", null, " (this node)"),
              member.node === controller && h("small", null, " (controller)"),
            ],
            member.zone,
            member.roles.join(", "),
            member.partitions.length,
            member.storedPartitions.length,
            member.atRisk.length > 0
              ? h("span", { class: all.length > 2 ? "warn-text" : "" }, member.atRisk.length)
              : "0",
            member.up
              ? h("span", { title: dateTime(member.sinceMs) }, age((Date.now() - member.sinceMs) / 1000))
              : `down for ${age((Date.now() - member.downSinceMs) / 1000)}`,
          ],
        })),
      ),
    );
  }

  /** The tenant's problems. They are costlier to fetch, so they are refreshed less often. */
  let tenantProblems: Problem[] | null = null;

  async function refresh(): Promise<void> {
    try {
      tenantProblems ??= await fetchTenantProblems(signal);
      const cluster = await call<Cluster>("admin/cluster", {}, signal);
      const cached = tenantProblems;
      const rest = cluster.data.problems.filter(
        ({ summary }) => !cached.some((other) => other.summary === summary),
      );
      draw(cluster.data, [...rest, ...cached]);
    } catch (error) {
      if (!signal.aborted) show(problems, errorMessage(error));
    }
  }

  /** Refreshes the tenant's problems and the details of this process. */
  async function refreshDetails(): Promise<void> {
    if (tenantProblems !== null) tenantProblems = await fetchTenantProblems(signal);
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
      [
        "Version",
        `${build?.data.varveVersion ?? "?"}, compatible with Prometheus ${build?.data.version ?? "?"}`,
      ],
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
          `${(100 * disk).toFixed(0)} % used`,
          waiting > 0 && `, ${long(waiting)} ${waiting === 1 ? "window" : "windows"} waiting to be shipped`,
        ],
      ],
      [
        "Compaction",
        compacted > 0 &&
          `${bytes(compacted)} read and ${bytes(value("varve_compactor_written_bytes_total"))} written since startup`,
      ],
      [
        "Blocks",
        blocks &&
          (listed.length === 0
            ? "none yet; blocks are shipped about every two hours"
            : `${long(listed.length)} with ${short(listed.reduce((sum, block) => sum + block.stats.numSamples, 0))} samples, the oldest from ${dateTime(oldest)}`),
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
      h("p", null, h("a", { href: new URL("ui/licenses.txt", root).href }, "Third-party licenses")),
    );
  }

  every(5, signal, refresh);
  // The request fails on a process without the querier role; hide the section then.
  every(
    5,
    signal,
    async () => hasSelection(queryList) || activeQueries(queryList, signal).catch(() => show(queryList)),
  );
  every(10, signal, refreshDetails);
}

interface Family {
  name: string;
  metric: { gauge?: { value: number }; counter?: { value: number } }[];
}
