// The Health page: current problems with their impact and fix, the nodes with their resources, and this
// process.

import { call, callCluster, every, isInaccessible } from "./api";
import { h, hasSelection, show, type Child } from "./dom";
import { age, dateTime, long } from "./format";
import { errorMessage, stat, state, table, type Column } from "./components";
import { showProblemCount, showStatusError } from "./health-badge";
import { combine, fetchTenantProblems, problemList, type Problem } from "./problems";
import { memoryTable, resourceTable, type Memory, type Resources } from "./resources";
import { root } from "./settings";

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

/** Pattern of the process metrics that the page displays. */
const METRICS = "process_(open|max)_fds";

const AT_RISK =
  "A partition is at risk if a failure of this node's disk could lose its newest samples, which are not in the bucket yet.";

const NODES: Column[] = [
  ["State"],
  ["ID", "n"],
  ["Name", "text"],
  ["Address", "text"],
  ["Zone"],
  ["Roles", "text"],
  ["Partitions", "n"],
  ["With data", "n", "Partitions with samples on this node, including the current time window"],
  ["At risk", "n", AT_RISK],
  ["Age", "n", "Time since the node joined the cluster"],
];

export function health(container: HTMLElement, signal: AbortSignal): void {
  const stats = h("div", { class: "stats" });
  const notes = h("div", null);
  const problems = h("div", null);
  const nodes = h("section", { "aria-label": "Nodes" });
  const resources = h("section", { "aria-label": "Disks and compaction" });
  const memory = h("section", { "aria-label": "Memory" });
  const process = h("section", null);
  const expandedGroups = new Set<string>();
  show(
    container,
    h("div", { class: "title" }, h("h1", null, "Health"), stats),
    notes,
    problems,
    nodes,
    resources,
    process,
    h("details", { class: "memory" }, h("summary", null, "Memory of this process by component"), memory),
  );

  function drawNodes({ nodes: all, partitions, moving, controller, node }: Cluster): void {
    const down = all.filter((node) => !node.up).length;
    show(
      stats,
      stat(all.length === 1 ? "node" : "nodes", long(all.length)),
      down > 0 && stat("down", long(down), "bad"),
      stat("partitions", long(partitions)),
      moving > 0 && stat("partitions moving", long(moving), "warn"),
    );
    if (hasSelection(nodes)) return;
    show(
      nodes,
      h("h2", null, "Nodes"),
      h(
        "div",
        { class: "scroll" },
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
      ),
      all.some(({ atRisk }) => atRisk.length > 0) &&
        h("p", { class: "muted" }, AT_RISK, all.length === 1 && " This is expected with a single node."),
    );
  }

  /** The tenant's problems. They are costlier to fetch, so they are refreshed less often. */
  let tenantProblems: Problem[] | null = null;

  async function refresh(): Promise<void> {
    tenantProblems ??= await fetchTenantProblems(signal);
    let all = combine([], tenantProblems);
    try {
      const { data } = await callCluster<Cluster>("admin/cluster", {}, signal);
      all = combine(data.problems, tenantProblems);
      show(notes);
      showProblemCount(all);
      drawNodes(data);
    } catch (error) {
      if (signal.aborted) return;
      show(notes, errorMessage(error));
      showStatusError(error, all);
      // The cluster's problems are unknown, so the page must not report that there are none.
      if (all.length === 0) return show(problems);
    }
    if (!hasSelection(problems)) show(problems, problemList(all, expandedGroups));
  }

  /** Fetches a route and renders a section. The section is empty if the user lacks access to the route. */
  async function refreshSection<T>(
    section: HTMLElement,
    title: string | null,
    route: string,
    render: (data: T) => Child,
  ): Promise<void> {
    const content = await callCluster<T>(route, {}, signal).then(
      ({ data }) => render(data),
      (error: unknown) => !isInaccessible(error) && errorMessage(error),
    );
    if (!hasSelection(section)) show(section, content && [title && h("h2", null, title), content]);
  }

  async function refreshProcess(): Promise<void> {
    const none = (): null => null;
    const [build, run, metrics] = await Promise.all([
      call<Record<string, string>>("status/buildinfo", {}, signal).catch(none),
      call<Record<string, string>>("status/runtimeinfo", {}, signal).catch(none),
      callCluster<Family[]>("status/self_metrics", { metric_name_pattern: METRICS }, signal).catch(none),
    ]);
    const value = (name: string): number =>
      Number(metrics?.data.find((family) => family.name === name)?.metric[0]?.gauge?.value ?? 0);
    const rows: [string, Child][] = [
      [
        "Version",
        `${build?.data.varveVersion ?? "?"}, compatible with Prometheus ${build?.data.version ?? "?"}`,
      ],
      ["Started", run && dateTime(Date.parse(run.data.startTime ?? ""))],
      ["Host", run?.data.hostname],
      [
        "Open files",
        value("process_open_fds") > 0 &&
          `${long(value("process_open_fds"))} of ${long(value("process_max_fds"))}`,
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
  every(10, signal, async () => tenantProblems && (tenantProblems = await fetchTenantProblems(signal)));
  every(10, signal, () =>
    refreshSection<Resources>(resources, "Disks and compaction", "admin/cluster/nodes", resourceTable),
  );
  every(10, signal, () => refreshSection<Memory>(memory, null, "status/memory", memoryTable));
  every(10, signal, refreshProcess);
}

interface Family {
  name: string;
  metric: { gauge?: { value: number } }[];
}
