// Visits every page of the web UI, directly and behind two kinds of proxies. Arguments: the URL of a server
// with the data that tests/system/pages.rs writes, and the server's path prefix.

import assert from "node:assert/strict";
import { createServer, request } from "node:http";

import { run, session } from "./browser.mjs";

const [server, prefix] = process.argv.slice(2);

/** Starts a reverse proxy that serves the server under `path` and strips that prefix. */
async function proxy(path) {
  const listener = createServer((req, res) => {
    if (!req.url.startsWith(path)) return res.writeHead(404).end();
    const url = new URL(req.url.slice(path.length - 1), server);
    const inner = request(url, { method: req.method, headers: req.headers }, (upstream) => {
      res.writeHead(upstream.statusCode, upstream.headers);
      upstream.pipe(res);
    });
    inner.on("error", () => res.destroy());
    req.pipe(inner);
  });
  await new Promise((resolve) => listener.listen(0, "127.0.0.1", resolve));
  return `http://127.0.0.1:${listener.address().port}${path}`;
}

/** Visits every page of the UI at `base`. */
async function visit(base) {
  const { page, see, go, press, step, close } = await session(base);

  await step("senders", async () => {
    await page.goto(base);
    for (const cluster of ["eu-1", "eu-2", "us-1"]) await see("tbody tr", cluster);
    await see("tbody tr:first-child", /down\s*us-1/);
    await see("tbody tr[data-key=eu-2]", "label_value_too_long");
    await see("tbody tr[data-key=eu-2]", "max_label_value_length");
    await see("tbody tr[data-key=eu-1] .sparkline", /samples\/s in the last/);
    await page.getByRole("button", { name: "Add a sender" }).click();
    await see("pre", `url: ${base}api/v1/write`);
  });

  await step("query", async () => {
    await go("Query");
    await page.locator(".cm-content").click();
    await page.keyboard.type("sum by (cluster) (requests_to");
    const suggestion = page.locator(".cm-tooltip-autocomplete li", { hasText: "requests_total" });
    // On an overloaded machine, the completion list may not open automatically.
    await suggestion.waitFor({ timeout: 15_000 }).catch(() => page.keyboard.press("Control+Space"));
    await suggestion.click();
    await page.keyboard.press("End");
    await page.keyboard.press("Enter");
    await see(".legend", /eu-1.*eu-2/s);
    await see(".query-stats", "complete");
    await page.getByRole("button", { name: "Table" }).click();
    await see("tbody tr", /eu-2.*\d/);
    await press("JSON");
    await page.waitForURL(/g0.tab=json/);
    await page.reload();
    const { data } = JSON.parse(await page.locator(".output pre").textContent());
    assert.deepEqual(data.result.map(({ metric }) => metric.cluster).sort(), ["eu-1", "eu-2", "us-1"]);
    // The sender in us-1 is down.
    await see("nav a", /^Health[1-9]/);
    await page.getByRole("button", { name: "Explain" }).click();
    await see("tbody tr", "sum by (cluster) (requests_total)");
    await page.getByRole("button", { name: "Run and measure" }).click();
    await see(".panel", "Measured");
    await page.waitForURL(/g0.tab=explain/);
    await page.reload();
    await see("tbody tr", "sum by (cluster) (requests_total)");
  });

  await step("Prometheus-style link", async () => {
    await page.goto(`${base}graph?g0.expr=requests_total%7Bcluster%3D%22eu-1%22%7D+%3E+0&g0.tab=1&g1.expr=sun(up)&g1.tab=0`);
    await see("tbody tr", /cluster=eu-1/);
    await see(".error", '1:1: parse error: unknown function with name "sun"');
    await see(".cm-lintRange-error", "sun");
  });

  await step("alerts", async () => {
    await go("Alerts");
    await see(".alerts thead", /Alert.*State.*Severity.*Cluster/s);
    await see("tbody", /TooManyRequests.*firing.*eu-1.*The cluster eu-1 is busy/s);
    // An alert that a Prometheus server wrote as an ALERTS series.
    await see("tbody", /PodRestarts.*pod=a.*pending.*eu-2/s);
    await page.getByLabel("Cluster").selectOption("eu-1");
    await page.locator("td", { hasText: "eu-2" }).first().waitFor({ state: "detached" });
    await page.getByRole("button", { name: "Rules" }).click();
    await see("tbody tr", "cluster:requests:sum");
  });

  await step("health", async () => {
    await go("Health");
    await see("tbody .state", /^up$/);
    await see(".problems li", "us-1");
    await see("dl", "Version");
    await see("[aria-label='Disks and compaction'] tbody tr", /\d+ % of.*completed/s);
    assert.ok(await page.getByLabel("Memory", { exact: true }).isHidden());
    await page.getByText("Memory of this process").click();
    await see("[aria-label=Memory] tbody tr", /head\s*\d/);
  });

  await step("activity, blocks and tenants", async () => {
    // Loading the URLs checks that the server has a route for each page.
    await page.goto(`${base}activity`);
    await see("[aria-label='Heaviest queries'] code", "requests_total");
    await page.goto(`${base}blocks`);
    await see("main", "No blocks yet");
    await page.goto(`${base}tenants`);
    await page.getByRole("link", { name: "anonymous" }).click();
    await see("tr[data-key=max_label_value_length]", "100");
  });

  await step("series", async () => {
    await go("Series");
    // The metric was queried above, and a rule queries it every second.
    await see("tbody tr[data-key=requests_total]", /requests_total.*\d (B|KiB).*within 1h/s);
    await page.getByLabel("Drop requests_total").check();
    await see("pre", "regex: 'requests_total'");
    // The server is younger than the period.
    await page.getByLabel("Usage").selectOption("1d");
    await see("p.warning", "no rule is generated");
    await page.locator("tr[data-key=requests_total], aside pre").first().waitFor({ state: "detached" });
    await page.getByLabel("Usage").selectOption("");
    await page.getByRole("button", { name: "Clusters" }).click();
    await see("tbody tr[data-key=eu-2]", /\d (B|KiB)/);
    await page.getByRole("button", { name: "Label" }).click();
    await see("tbody tr[data-key=a]", /\d (B|KiB)/);
    await page.getByRole("button", { name: "Last 6h" }).click();
    await page.getByLabel("Cluster").selectOption("us-1");
    // Three series from the sender and one from a recording rule.
    await see(".stats", /^4 series/);
  });

  await step("another tenant", async () => {
    await page.getByLabel("Tenant").fill("empty-tenant");
    await page.keyboard.press("Tab");
    await go("Senders");
    await see("h1", "No data received yet");
  });

  await close();
}

/** Opens the pages for the whole cluster under the prefixes that do not serve their routes. */
async function visitUnderTenantPrefixes(base) {
  const { page, see, step, close } = await session(base);
  for (const path of ["prometheus", "tenant/other", "tenant/other/prometheus"]) {
    await step(`health and tenants under /${path}`, async () => {
      await page.goto(`${base}${path}/health`);
      await see("tbody .state", /^up$/);
      await see(".problems li", "us-1");
      await page.getByText("Memory of this process").click();
      await see("[aria-label=Memory] tbody tr", /head\s*\d/);
      await page.goto(`${base}${path}/tenants`);
      await page.getByRole("link", { name: "anonymous" }).waitFor();
    });
  }
  await close();
}

await run(async () => {
  for (const base of [`${server}/`, `${server}${prefix}/`, await proxy("/varve/")]) await visit(base);
  await visitUnderTenantPrefixes(`${server}${prefix}/`);
});
