// Performs an operator's tasks in the web UI. Arguments: the URL of a server with the data that
// tests/system/pages.rs writes, the path of its limits file, and the metric of the tenant `shop`.

import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";

import { eventually, run, session } from "./browser.mjs";

const [server, limitsFile, metric] = process.argv.slice(2);
const base = `${server}/`;

/** A query that runs until it is canceled, and needs little memory. */
const ENDLESS = "max_over_time(quantile_over_time(0.5, vector(time())[1d:1s])[1d:1s])";

/** Runs a query in the tenant `shop`, as a Grafana dashboard does. Returns the error or "success". */
async function query(text, dashboard = "orders") {
  const response = await fetch(`${base}api/v1/query`, {
    method: "POST",
    headers: { "X-Scope-OrgID": "shop", "X-Dashboard-Uid": dashboard, "X-Grafana-User": "ada" },
    body: new URLSearchParams({ query: text }),
  });
  const { status, error } = await response.json();
  return error ?? status;
}
const expectQuery = (result, ...args) => eventually(async () => assert.match(await query(...args), result));

function writeLimits(text) {
  writeFileSync(`${limitsFile}.new`, text);
  renameSync(`${limitsFile}.new`, limitsFile);
}

await run(async () => {
  const { page, see, go, press, assertFits, step, close } = await session(base);
  const row = (section, text) => page.locator(`[aria-label='${section}'] tr`, { hasText: text });
  /** Replaces the limits file with a snippet on the page. */
  const apply = async (selector) => writeLimits(await page.locator(selector).last().textContent());

  await step("block timeline", async () => {
    await page.goto(`${base}blocks`);
    await see(".stats", /1 quarantined/);
    await see("tbody tr[data-key=raw]", /KiB/);
    await page.getByRole("toolbar", { name: "quarantined" }).getByRole("button").click();
    await see(".selected tbody tr", /quarantined.*samples\.parquet.*raw/s);
    await page.getByRole("toolbar", { name: "raw, level 2" }).getByRole("button").click();
    await see(".selected tbody tr", /raw\s*2\s*2023-11-13/);
  });

  await step("usage against limits", async () => {
    await go("Tenants");
    await page.getByLabel("Order").selectOption("limit");
    await see("tbody tr:first-child", /shop\s*9\s*90 % of 10/);
  });

  await step("cap a metric", async () => {
    await page.getByRole("link", { name: "shop" }).click();
    await page.getByRole("main").getByRole("link", { name: "Series" }).click();
    await page.getByLabel(`Drop ${metric}`).check();
    await page.getByLabel("Maximum active series").fill("7");
    await apply("aside pre");
    // The previous page has no tenant selected.
    await page.goBack();
    await see(`tr[data-key='max_series_per_metric_overrides.${metric}'] td`, /^7$/);
    assert.equal(await page.locator("#tenant").inputValue(), "");
  });

  await step("snippets keep inherited entries", async () => {
    const defaults = String.raw`defaults:
  max_series_per_metric_overrides: {inherited: 3}
  write_relabel_configs:
    - {source_labels: [__name__], regex: 'debug_\d+"', action: drop}
    - {source_labels: [a, b], separator: "", target_label: c, replacement: ""}
`;
    const limits = async () => (await (await fetch(`${base}api/v1/admin/tenants/shop`)).json()).data.tenants[0].limits;
    writeLimits(defaults);
    await eventually(async () => assert.equal((await limits()).write_relabel_configs.length, 2));
    const inherited = (await limits()).write_relabel_configs;
    await page.goForward();
    await page.getByLabel(`Drop ${metric}`).check();
    await press("Varve");
    const [drop, cap] = await page.locator("aside pre").allTextContents();
    writeLimits(defaults + drop + cap.split("\n").slice(2).join("\n"));
    await eventually(async () => {
      const { write_relabel_configs: rules, max_series_per_metric_overrides: overrides } = await limits();
      assert.deepEqual(rules.slice(0, -1), inherited);
      assert.equal(rules.at(-1).regex, metric);
      assert.deepEqual(overrides, { inherited: 3, [metric]: 7 });
    });
    await page.goBack();
  });

  await step("block a query", async () => {
    const heavy = `count({__name__=~"check.+", id!~'\\\\d"'})`;
    // The Activity page truncates this query.
    const long = `absent(up{id=~"${"a.|".repeat(2000)}"})`;
    for (const text of [heavy, long]) assert.equal(await query(text), "success");
    await go("Activity");
    await see("[aria-label='Heaviest queries'] tr", /count.*tenant shop.*dashboard orders.*user ada/s);
    for (const [start, text] of [["count(", heavy], ["absent(", long]]) {
      await press("Block…", row("Heaviest queries", start));
      await apply("dialog pre");
      await press("Close");
      await expectQuery(/blocked/, text);
      assert.equal(await query(metric), "success");
    }
  });

  await step("block a dashboard", async () => {
    await press("Block…", row("Heaviest dashboards", "orders"));
    await apply("dialog pre");
    await press("Close");
    await expectQuery(/blocked/, metric);
    assert.equal(await query(metric, "other"), "success");
  });

  await step("cancel a query", async () => {
    const result = query(ENDLESS, "other");
    await press("Running");
    await press("Cancel", row("Running queries", "quantile_over_time"));
    assert.match(await result, /cancel/);
    await press("Slowest");
    await see("tbody tr", /quantile_over_time.*cancel/s);
  });

  await step("grouped problems", async () => {
    await go("Health");
    const group = page.locator(".problems > li", { hasText: /\d senders are down/ });
    await group.getByText("Show all").click();
    await see("details[open] li", /us-1.*curl -X POST/s);
    assert.equal(await page.locator(".problems > li", { hasText: "us-1" }).count(), 1);
  });

  await step("runbook", async () => {
    await page.getByRole("button", { name: "VarveBlocksQuarantined" }).first().click();
    await see("dialog strong", "Fix");
    assert.equal(await page.locator("dialog strong", { hasText: "Fix" }).count(), 1);
    assert.equal(await page.locator("dialog a").count(), 0, "Varve does not serve the linked pages");
    await press("Close");
  });

  await step("layout", async () => {
    for (const path of ["", "alerts", "health", "activity", "series?tenant=shop", "blocks", "tenants"]) {
      await page.goto(base + path);
      await page.locator("tbody tr").first().waitFor();
      if (path === "health") await page.getByText("Memory of this process").click();
      if (path === "health") await see("[aria-label=Memory] tbody", "head");
      if (path.startsWith("series")) await page.getByLabel(`Drop ${metric}`).check();
      if (path.startsWith("series")) await see("aside", "Or limit");
      await assertFits();
    }
  });

  await step("delete a tenant", async () => {
    await page.getByRole("link", { name: "shop" }).click();
    await press("Delete tenant…");
    const submit = page.getByRole("button", { name: "Delete", exact: true });
    for (const [name, grace, isEnabled] of [["sho", "7d", false], ["shop", "7", false], ["shop", "7d", true]]) {
      await page.getByLabel("Type the tenant's name").fill(name);
      await page.getByLabel("Grace period").fill(grace);
      assert.equal(await submit.isEnabled(), isEnabled, `name ${name}, grace period ${grace}`);
    }
    await submit.click();
    await see(".warning", "will be deleted at");
    const { deletion } = (await (await fetch(`${base}api/v1/admin/tenants/shop`)).json()).data.tenants[0];
    assert.equal(deletion.purgeAtMs - deletion.requestedMs, 7 * 86_400_000);
    await expectQuery(/delet/, metric, "other");
    await press("Cancel deletion");
    await expectQuery(/^success$/, metric, "other");
  });

  await close();
});
