// Tests the tools and graphs of the Query page. Argument: the URL of a server with the data that
// tests/system/pages.rs writes.

import assert from "node:assert/strict";

import { eventually, run, session } from "./browser.mjs";

const base = `${process.argv[2]}/`;

await run(async () => {
  const { page, see, press, step, close } = await session(base);
  const open = (expression) => {
    const range = "g0.range_input=10m&g0.end_input=2023-11-14+00:10:00&g0.step_input=60";
    return page.goto(`${base}query?g0.expr=${encodeURIComponent(expression)}&${range}`);
  };
  const expectEditor = (text) =>
    eventually(async () => assert.equal((await page.locator(".cm-line").allTextContents()).join("\n"), text));
  const expectLegend = (...rows) =>
    eventually(async () => {
      const texts = await page.locator(".legend tbody tr").allInnerTexts();
      assert.deepEqual(texts.map((text) => text.trim().replace(/\s+/g, " ")), rows);
    });
  /** Points at minute 5, at a share of the graph's height from the bottom, and checks the tooltip. */
  const expectTooltip = (height, text) =>
    eventually(async () => {
      const box = await page.locator(".u-over").boundingBox();
      await page.mouse.move(box.x + box.width / 2, box.y + box.height * (1 - height), { steps: 2 });
      assert.match(await page.locator(".tooltip:visible").innerText({ timeout: 1000 }), text);
    });
  const [print, mail] = ["queue=<b>print</b> 20 20 30 40", "queue=mail 20 10 15 20"];

  await step("metrics explorer", async () => {
    await open("");
    await press("Metrics");
    await see("dialog tr[data-key=latency_seconds_bucket]", "histogram");
    await page.getByLabel("Filter by name or description").fill("queue");
    await page.locator("tr[data-key=latency_seconds_bucket]").waitFor({ state: "detached" });
    await press("Labels of queue_length");
    await see("dialog p", "2 series");
    await press("queue=mail");
    await see("dialog p", "1 series");
    await press("Insert selector");
    await expectEditor('queue_length{queue="mail"}');
    await press("Run");
    await expectLegend("queue_length queue=mail 20 10 15 20");
  });

  await step("legend", async () => {
    await open("queue_length");
    await expectLegend(print, mail);
    await press("Mean");
    await press("Mean");
    await expectLegend(mail, print);
  });

  await step("stacked graph", async () => {
    await press("Stacked");
    await page.waitForURL(/g0.display_mode=stacked/);
    await page.reload();
    // The axis ends at 55. The areas reach from 0 to 30 and from 30 to 45.
    await expectTooltip(0.1, /^30 .*print/s);
    await expectTooltip(0.75, /^15 .*mail/s);
    await page.locator(".legend button", { hasText: "mail" }).click();
    await expectTooltip(0.1, /^15 .*mail/s);
  });

  await step("auto-refresh", async () => {
    const refresh = page.waitForResponse(/query_range/);
    await page.getByLabel("Auto-refresh").selectOption("5s");
    await refresh;
    await see(".query-stats", "complete");
    // The series that was hidden above stays hidden.
    await see(".legend [aria-pressed=false]", "print");
  });

  await step("history", async () => {
    await open("");
    await press("History");
    await see("dialog tbody", /^queue_length\d.*mail/s);
    await press('queue_length{queue="mail"}');
    await expectLegend("queue_length queue=mail 20 10 15 20");
  });

  await step("formatting", async () => {
    await open("sum(queue_length{queue='mail'})by(queue)");
    await press("Format");
    await expectEditor('sum by (queue) (queue_length{queue="mail"})');
  });

  await step("classic histogram", async () => {
    await press("Metrics");
    await press("Graph latency_seconds_bucket");
    await expectEditor("sum by (le) (rate(latency_seconds_bucket[5m]))");
    await expectTooltip(1 / 6, /^1 from -Inf to 0.1\s/);
    await expectTooltip(3 / 6, /^7 from 0.1 to 1\s/);
    await expectTooltip(5 / 6, /^2 from 1 to \+Inf\s/);
  });

  await step("native histogram", async () => {
    await open("native_seconds");
    await expectTooltip(0.25, /^3 from 1 to 2\s/);
    await expectTooltip(0.75, /^8 from 2 to 4\s/);
  });

  await close();
});
