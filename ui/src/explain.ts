// The Explain view: the query plan with the cost of each node. See docs/query/explain.md.

import { call, type ApiResponse } from "./api";
import { h, show, type Child } from "./dom";
import { bytes, duration, short } from "./format";
import { errorMessage, table } from "./components";

interface Cost {
  series: number;
  samples: number;
  bytes: number;
  requests: number;
  memoryBytes: number;
  resolutions: string[];
  seconds: number;
}

interface PlanNode {
  operator: string;
  text: string;
  steps: number;
  estimated: Cost;
  measured?: Cost;
  children: PlanNode[];
}

/** Renders the plan as a table, with each node indented below its parent. */
function plan(root: PlanNode): Child {
  const rows: { cells: Child[] }[] = [];
  const walk = (node: PlanNode, depth: number): void => {
    const cost = node.measured ?? node.estimated;
    const measured = node.measured !== undefined;
    const cell = (show: (cost: Cost) => string): Child =>
      measured ? h("span", { title: `${show(node.estimated)} estimated` }, show(cost)) : show(cost);
    const name = h(
      "span",
      { class: "plan-node" },
      h("b", null, node.operator),
      " ",
      h("code", { title: node.text }, node.text),
    );
    name.style.paddingLeft = `${depth * 1.1}rem`;
    rows.push({
      cells: [
        name,
        short(node.steps),
        cell(({ series }) => short(series)),
        cell(({ samples }) => short(samples)),
        cost.bytes > 0 && cell((cost) => bytes(cost.bytes)),
        cost.resolutions.join(", "),
        cell(({ memoryBytes }) => bytes(memoryBytes)),
        cell(({ seconds }) => duration(seconds)),
      ],
    });
    node.children.forEach((child) => walk(child, depth + 1));
  };
  walk(root, 0);
  return table(
    [
      ["Operator", "wide"],
      ["Steps", "n"],
      ["Series", "n"],
      ["Samples", "n"],
      ["Read", "n"],
      ["Resolution", "n"],
      ["Memory", "n"],
      ["Time", "n"],
    ],
    rows,
  );
}

/** Renders the estimated plan, with a button that runs the query and shows the measured costs. */
export async function explainView(
  container: HTMLElement,
  range: Record<string, string>,
  signal: AbortSignal,
): Promise<ApiResponse<unknown>> {
  const estimate = await call<{ explain: PlanNode }>(
    "query_range",
    { ...range, explain: "true" },
    signal,
    "POST",
  );
  const measure = h("button", { type: "button", onclick: () => void run() }, "Run and measure");
  const hint = h("p", { class: "muted" }, "Estimated costs. No samples were read. ", measure);
  const tree = h("div", { class: "scroll" }, plan(estimate.data.explain));
  show(container, hint, tree);
  async function run(): Promise<void> {
    measure.disabled = true;
    try {
      const response = await call<{ analysis: PlanNode }>(
        "query_range",
        { ...range, analyze: "true" },
        signal,
        "POST",
      );
      show(hint, `Measured: ${duration(response.durationMs / 1000)} in total.`);
      show(tree, plan(response.data.analysis));
    } catch (error) {
      if (!signal.aborted) show(hint, errorMessage(error));
    }
  }
  return estimate;
}
