// The number of problems, which the navigation shows next to the link to the Health page.

import { callCluster, every, isInaccessible } from "./api";
import { h } from "./dom";
import { long, plural } from "./format";
import { combine, fetchTenantProblems, isMinor, type Problem } from "./problems";

export const healthBadge = h("span", { class: "state", hidden: true });

/** Interval between updates, in seconds. Each request for the cluster status is in the audit log. */
const POLL_INTERVAL = 120;
/** Whether the user may not read the cluster status. The request is then not repeated. */
let isDenied = false;

/** Shows the number of problems. Notices do not count, because they need no action. */
export function showProblemCount(problems: Problem[]): void {
  const counted = problems.filter(({ isNotice }) => !isNotice);
  healthBadge.hidden = counted.length === 0;
  healthBadge.className = `state ${counted.every(isMinor) ? "warn" : "bad"}`;
  healthBadge.textContent = long(counted.length);
  healthBadge.title = plural(counted.length, "problem");
}

/** Shows that the request for the cluster status has failed, or only `known` if it was denied. */
export function showStatusError(error: unknown, known: Problem[]): void {
  isDenied = isInaccessible(error);
  if (isDenied) return showProblemCount(known);
  healthBadge.hidden = false;
  healthBadge.className = "state bad";
  healthBadge.textContent = "?";
  healthBadge.title = "The cluster status is unavailable";
}

/** Updates the number of problems periodically, until `signal` aborts. */
export function pollProblemCount(signal: AbortSignal): void {
  every(POLL_INTERVAL, signal, async () => {
    // The cluster status also reports quarantined blocks, so the blocks are not listed.
    const ofTenant = await fetchTenantProblems(signal, { withBlocks: false });
    try {
      const cluster = isDenied
        ? null
        : await callCluster<{ problems: Problem[] }>("admin/cluster", {}, signal);
      if (!signal.aborted) showProblemCount(combine(cluster?.data.problems ?? [], ofTenant));
    } catch (error) {
      if (!signal.aborted) showStatusError(error, combine([], ofTenant));
    }
  });
}
