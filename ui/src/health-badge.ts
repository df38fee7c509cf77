// The number of problems, which the navigation shows next to the link to the Health page.

import { callCluster, every, isInaccessible } from "./api";
import { h } from "./dom";
import { long, plural } from "./format";
import { combine, fetchTenantProblems, isMinor, type Problem } from "./problems";

export const healthBadge = h("span", { class: "state", hidden: true });

/** Shows the number of problems. Notices do not count, because they need no action. */
export function showProblemCount(problems: Problem[]): void {
  const counted = problems.filter(({ isNotice }) => !isNotice);
  healthBadge.hidden = counted.length === 0;
  healthBadge.className = `state ${counted.every(isMinor) ? "warn" : "bad"}`;
  healthBadge.textContent = long(counted.length);
  healthBadge.title = plural(counted.length, "problem");
}

/** Updates the number of problems periodically, until `signal` aborts. */
export function pollProblemCount(signal: AbortSignal): void {
  // Each denied request adds a line to the audit log, so the request is not repeated.
  let isDenied = false;
  const fetchClusterProblems = (): Promise<Problem[]> =>
    callCluster<{ problems: Problem[] }>("admin/cluster", {}, signal).then(
      ({ data }) => data.problems,
      (error: unknown) => ((isDenied = isInaccessible(error)), []),
    );
  every(30, signal, async () => {
    const [ofCluster, ofTenant] = await Promise.all([
      isDenied ? [] : fetchClusterProblems(),
      fetchTenantProblems(signal),
    ]);
    if (!signal.aborted) showProblemCount(combine(ofCluster, ofTenant));
  });
}
