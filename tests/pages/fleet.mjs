// Checks that the web UI stays usable with 20 clusters and long labels. Argument: the URL of `varve demo`.

import assert from "node:assert/strict";

import { eventually, run, session } from "./browser.mjs";

const base = `${process.argv[2]}/`;

await run(async () => {
  const { page, see, go, press, assertFits, step, close } = await session(base);
  const rows = (hasText) => page.locator("tbody tr", { hasText });

  await step("one row per cluster", async () => {
    await page.goto(base);
    await see("tbody tr:nth-child(1)", /samples refused\s*prod-eu-west-1-01.*metric_series_limit/s);
    await see("tbody tr:nth-child(2)", /replica (behind|down)\s*prod-ap-southeast-2-01/);
    assert.equal(await rows("2 servers").count(), 20);
    // A redraw can replace the graph while it is measured.
    await eventually(async () => {
      const graph = await page.locator("tbody tr:nth-child(3) .sparkline polygon").boundingBox();
      assert.ok(graph?.width > 50 && graph.height > 10, `the rate graph is empty: ${JSON.stringify(graph)}`);
    });
    await assertFits();
    assert.ok((await page.locator(".senders").boundingBox()).height < 700, "all clusters fit on the screen");
    await press("2 servers", rows("prod-eu-west-1-01"));
    await see(".detail", "prometheus-kube-prometheus-stack-prometheus-1");
    await assertFits();
  });

  await step("Watchdog alerts share the last row", async () => {
    await go("Alerts");
    await see(".alerts tbody:first-of-type", "HighErrorRate");
    await see(".alerts tbody:last-child", /Watchdog\s*20 alerts in 20 clusters/);
    assert.equal(await page.locator(".alerts tbody:last-child tr").count(), 1);
    await assertFits();
  });

  await step("an alert links to the rule of its cluster", async () => {
    const link = page.getByRole("link", { name: "DiskAlmostFull" });
    await eventually(async () => assert.match(await link.getAttribute("href"), /node_filesystem.*prod-us-east-1-01/));
  });

  await step("the copies of a rule share a row", async () => {
    await page.reload();
    await press("Rules");
    await see("tbody tr", /pending\s*1 of 20\s*DiskAlmostFull/);
    await press("20 copies by cluster", rows("DiskAlmostFull"));
    assert.equal(await page.locator(".detail").count(), 20);
    await assertFits();
  });

  await step("blocking a rule's query shows a warning", async () => {
    await go("Activity");
    // Each cluster has a copy of the rule, and several copies can be among the heaviest rules.
    await press("Block…", page.locator("[aria-label^='Heaviest rules'] tr", { hasText: /http_requests_total.*rule/s }).first());
    await see("dialog .warning", "disables the rule");
  });

  await step("the server names the runbook of a problem", async () => {
    await see("nav a", /^Health[1-9]/);
    await page.goto(`${base}health`);
    await press("VarveSeriesLimitReached");
    await see("dialog", /series limit.*Fix/s);
  });

  await step("a range keeps its unit", async () => {
    await page.goto(`${base}query?g0.expr=1&g0.range_input=30d`);
    await press("Table");
    await page.waitForURL(/tab=1.*range_input=30d/);
  });

  await close();
});
