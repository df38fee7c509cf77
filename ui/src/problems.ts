// The list of problems on the Health page: the cluster's problems and the selected tenant's problems.

import { call } from "./api";
import type { Block } from "./block-timeline";
import { state } from "./components";
import { copyable, h, type Child } from "./dom";
import { dateTime, long } from "./format";
import { runbookLink } from "./runbook";
import { root, tenant, token } from "./settings";

export interface Problem {
  summary: string;
  impact: string;
  /** Text that Varve has written. It must not contain input, because a command in it can be copied. */
  remedy: string;
  /** A command to run, if the remedy does not contain one. */
  command?: string;
  /** The alert whose runbook applies, if any. */
  runbook?: string;
  /** Whether routine events can cause the problem, so that it raises no alert. */
  isNotice?: boolean;
  /** The plural description under which similar problems are merged, such as "senders are down". */
  group?: string;
  /** Number of merged problems. It can exceed the length of `members`. */
  count?: number;
  members?: Problem[];
}

interface Rules {
  groups: { name: string; rules: { name: string; health: string; lastError?: string }[] }[];
}

interface Alerts {
  alerts: { labels: Record<string, string>; annotations: Record<string, string> }[];
}

/** Minimum number of similar problems that are merged. The server uses the same number. */
const MIN_GROUP_SIZE = 3;
const MAX_MEMBERS = 50;
/** The group of failing rules. The cluster reports them for all tenants, with other summaries. */
const FAILING_RULES = "rules are failing";

/** Returns whether a problem does not affect writes or queries. */
export const isMinor = ({ impact }: Problem): boolean => impact === "";

/** Converts a sender alert to a problem. */
function senderProblem({ labels, annotations }: Alerts["alerts"][number]): Problem {
  const { cluster = "", prometheus = "" } = labels;
  const summary = annotations.summary ?? "";
  if (labels.alertname === "SenderLabelCollision")
    return {
      summary,
      impact: "queries mix the series of these clusters",
      remedy: "",
      group: "senders have colliding labels",
    };
  const impact = `dashboards and alerts for ${cluster || prometheus} lack recent data`;
  if (labels.alertname === "SenderBehind")
    return {
      summary,
      impact,
      remedy: "check the Senders page for refused samples",
      group: "senders are behind",
    };
  const forget = new URL("api/v1/admin/senders/forget", root);
  forget.search = new URLSearchParams({ cluster, prometheus }).toString();
  const id = tenant.value.includes("|") ? (labels.__tenant_id__ ?? tenant.value) : tenant.value;
  const header = id === "" ? "" : `-H 'X-Scope-OrgID: ${id.replaceAll("'", "'\\''")}' `;
  const credentials = token.value && '-H "Authorization: Bearer $VARVE_TOKEN" ';
  return {
    summary,
    impact,
    remedy:
      "check that the sender is running and look for remote write errors in its log. If it was decommissioned, run:",
    command: `curl -X POST ${credentials}${header}'${forget}'`,
    group: "senders are down",
  };
}

/** Fetches the tenant's problems with senders, rules and blocks. */
export async function fetchTenantProblems(
  signal: AbortSignal,
  { withBlocks } = { withBlocks: true },
): Promise<Problem[]> {
  const none = (): null => null;
  const [alerts, rules, blocks] = await Promise.all([
    call<Alerts>("alerts", {}, signal).catch(none),
    call<Rules>("rules", { exclude_alerts: "true" }, signal).catch(none),
    withBlocks ? call<{ blocks: Block[] }>("status/tsdb/blocks", {}, signal).catch(none) : null,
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
      summary: `rule ${rule.name} in group ${rule.group} is failing: ${rule.lastError ?? ""}`,
      impact: "the rule produces no alerts or series",
      remedy: "resolve the evaluation error",
      runbook: "VarveRulesFailing",
      group: FAILING_RULES,
    })),
    ...quarantined.map((block) => ({
      summary: `block ${block.ulid} is quarantined: ${block.quarantineReason}`,
      impact: `queries omit the block's samples, which start at ${dateTime(block.minTime)}`,
      remedy: "",
      runbook: "VarveBlocksQuarantined",
      group: "blocks are quarantined",
    })),
  ];
}

/** Renders a remedy, with its command in a copyable block. */
function remedy({ remedy: text, command }: Problem): Child {
  // A remedy can end with the error message of another system.
  const match = /; (last error|details): /.test(text) ? null : /varve (cluster|tools) [^;,]+$/.exec(text);
  if (command) return [text, copyable(command)];
  return match ? [text.slice(0, match.index).trim(), copyable(match[0])] : text;
}

/** Merges the similar problems of a tenant. */
function mergeSimilar(problems: Problem[]): Problem[] {
  return [...Map.groupBy(problems, ({ group }) => group)].flatMap(([group, members]) => {
    if (members.length < MIN_GROUP_SIZE) return members;
    const { summary, impact, runbook } = members[0]!;
    const count = members.length;
    return {
      summary: `${long(count)} ${group}; for example, ${summary}`,
      impact,
      remedy: "",
      runbook,
      group,
      count,
      members: members.slice(0, MAX_MEMBERS),
    };
  });
}

/** Combines the cluster's problems with the tenant's problems, listing each problem once. */
export function combine(ofCluster: Problem[], ofTenant: Problem[]): Problem[] {
  const complete = ofCluster.filter(({ count, group }) => count || group === FAILING_RULES);
  const covered = new Set(complete.map(({ group }) => group));
  // The tenant's version of a problem has the more specific remedy.
  const bySummary = new Map(ofTenant.map((problem) => [problem.summary, problem]));
  return [
    ...ofCluster
      .filter(({ summary }) => !bySummary.has(summary))
      .map((problem) => ({
        ...problem,
        members: problem.members?.map((member) => bySummary.get(member.summary) ?? member),
      })),
    ...mergeSimilar(ofTenant.filter(({ group }) => !covered.has(group))),
  ];
}

/** Renders the problems. `expanded` holds the groups whose members are visible, across redraws. */
export function problemList(problems: Problem[], expanded: Set<string>): Child {
  if (problems.length === 0) return h("p", { class: "healthy" }, state("No problems detected", "good"));
  const fix = (problem: Problem): Child =>
    problem.remedy !== "" && h("div", null, h("small", null, "Fix: "), remedy(problem));
  const memberList = ({ group = "", count = 0, members = [], remedy: common }: Problem): Child => {
    const ontoggle = ({ newState }: ToggleEvent): unknown =>
      newState === "open" ? expanded.add(group) : expanded.delete(group);
    return (
      members.length > 0 &&
      h(
        "details",
        { "data-key": group, open: expanded.has(group), ontoggle },
        h("summary", null, count > members.length ? `Show the first ${members.length}` : "Show all"),
        h(
          "ul",
          null,
          members.map((member) => h("li", null, member.summary, member.remedy !== common && fix(member))),
        ),
      )
    );
  };
  return h(
    "ol",
    { class: "problems" },
    problems.map((problem) =>
      h(
        "li",
        { class: isMinor(problem) ? "minor" : "" },
        h("b", null, problem.summary),
        problem.impact !== "" && h("div", null, h("small", null, "Impact: "), problem.impact),
        fix(problem),
        problem.runbook && h("div", null, h("small", null, "Runbook: "), runbookLink(problem.runbook)),
        memberList(problem),
      ),
    ),
  );
}
