// The disks, memory and compaction of all nodes, and the memory components of one process.

import type { Unreachable } from "./api";
import { meter, table, unreachableNodes, type Column } from "./components";
import { h, type Child } from "./dom";
import { age, bytes, long } from "./format";

interface NodeResources {
  node: number;
  name: string;
  version: string;
  diskTotalBytes: number;
  diskFreeBytes: number;
  diskError: string;
  memoryBytes: number;
  /** Null if the node is not an ingester. */
  unshippedCuts: number | null;
  /** Totals since the node started, or null if the node is not a compactor. */
  compaction: {
    runningJobs: number;
    completedJobs: number;
    failedJobs: number;
    readBytes: number;
    writtenBytes: number;
    lastSuccessMs: number;
  } | null;
}

export interface Resources {
  nodes: NodeResources[];
  unreachable: Unreachable[];
}

export interface Memory {
  residentBytes: number;
  limitBytes: number;
  otherBytes: number;
  components: { name: string; bytes: number; limitBytes: number | null; setting: string | null }[];
}

const NODE_COLUMNS: Column[] = [
  ["Node", "text"],
  ["Version", "n"],
  ["Memory", "n"],
  ["Disk", "n"],
  ["Upload queue", "n", "Finished time windows that are waiting to be shipped to the bucket"],
  ["Compaction since startup", "text"],
];

const MEMORY_COLUMNS: Column[] = [
  ["Component", "text"],
  ["Size", "n"],
  ["Limit", "n"],
  ["Setting", "text"],
];

function disk({ diskTotalBytes: total, diskFreeBytes: free, diskError }: NodeResources): Child {
  if (diskError !== "" || total === 0) return "–";
  return [`${Math.round(100 * (1 - free / total))} % of ${bytes(total)}`, meter(1 - free / total, true)];
}

function compaction({ compaction }: NodeResources): Child {
  if (compaction === null) return null;
  const { runningJobs, completedJobs, failedJobs, readBytes, writtenBytes, lastSuccessMs } = compaction;
  return [
    `Jobs: ${long(runningJobs)} running, ${long(completedJobs)} completed`,
    failedJobs > 0 && [", ", h("span", { class: "warn-text" }, `${long(failedJobs)} failed`)],
    h(
      "small",
      { class: "below" },
      `${bytes(readBytes)} read, ${bytes(writtenBytes)} written`,
      lastSuccessMs > 0 && `, last success ${age((Date.now() - lastSuccessMs) / 1000)} ago`,
    ),
  ];
}

export function resourceTable({ nodes, unreachable }: Resources): Child {
  const rows = nodes.map((node) => ({
    key: String(node.node),
    cells: [
      [h("b", null, node.name), node.diskError !== "" && h("div", { class: "warn-text" }, node.diskError)],
      node.version,
      node.memoryBytes > 0 ? bytes(node.memoryBytes) : "–",
      disk(node),
      node.unshippedCuts,
      compaction(node),
    ],
  }));
  return [unreachableNodes(unreachable), h("div", { class: "scroll" }, table(NODE_COLUMNS, rows))];
}

export function memoryTable({ residentBytes, limitBytes, otherBytes, components }: Memory): Child {
  const all = [...components, { name: "other", bytes: otherBytes, limitBytes: null, setting: null }];
  const total = all.reduce((sum, component) => sum + component.bytes, 0);
  const rows = all.map((component) => ({
    key: component.name,
    cells: [
      component.name.replaceAll("_", " "),
      [bytes(component.bytes), meter(component.bytes / total)],
      component.limitBytes !== null && bytes(component.limitBytes),
      component.setting !== null && h("code", null, component.setting),
    ],
  }));
  return [
    h("div", { class: "scroll" }, table(MEMORY_COLUMNS, rows)),
    residentBytes > 0 &&
      h(
        "p",
        { class: "muted" },
        `${bytes(residentBytes)} of ${bytes(limitBytes)} are resident. Some components show reserved memory, so their sum can be larger.`,
      ),
  ];
}
