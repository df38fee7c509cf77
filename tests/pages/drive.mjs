// Drives Varve's pages in Chromium and says what is wrong. Arguments: the address of a server
// with the data that tests/system/pages.rs writes, and the path below which it is served, too.

import { execSync } from "node:child_process";
import { createServer, request } from "node:http";
import { createRequire } from "node:module";

const [server, prefix] = process.argv.slice(2);
const { chromium } = createRequire(`${process.env.VARVE_TOOLS}/`)("playwright-core");

/** A proxy that serves the server below a path, which it takes away. */
async function proxy(path) {
  const listener = createServer((asked, answer) => {
    if (!asked.url.startsWith(path)) return answer.writeHead(404).end();
    const url = new URL(asked.url.slice(path.length - 1), server);
    const inner = request(url, { method: asked.method, headers: asked.headers }, (got) => {
      answer.writeHead(got.statusCode, got.headers);
      got.pipe(answer);
    });
    inner.on("error", () => answer.destroy());
    asked.pipe(inner);
  });
  await new Promise((listens) => listener.listen(0, "127.0.0.1", listens));
  return `http://127.0.0.1:${listener.address().port}${path}`;
}

const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  // Chromium's sandbox does not work for root.
  args: process.getuid() === 0 ? ["--no-sandbox"] : [],
});

/** Goes through all pages as they stand below an address. */
async function visit(base) {
  const context = await browser.newContext({ timezoneId: "America/New_York" });
  context.setDefaultTimeout(30_000);
  const page = await context.newPage();
  const wrong = [];
  page.on("pageerror", (error) => wrong.push(`${error}`));
  page.on("console", (line) => line.text().includes("Content Security Policy") && wrong.push(line.text()));
  page.on("request", (asked) => asked.url().startsWith(base) || wrong.push(`asked ${asked.url()}`));
  const see = (selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();
  const go = (name) => page.getByRole("navigation").getByRole("link", { name }).click();
  const step = async (name, task) => {
    try {
      await task();
    } catch (error) {
      throw new Error(`${base}, ${name}: ${error.message}\nThe page: ${await page.innerText("body")}`);
    }
  };

  await step("senders", async () => {
    await page.goto(base);
    for (const cluster of ["eu-1", "eu-2", "us-1"]) await see("tbody tr", cluster);
    await see("tbody tr:first-child", /silent\s*us-1/);
    await see("tbody tr[data-key=eu-2]", "label_value_too_long");
    await see("tbody tr[data-key=eu-2]", "max_label_value_length");
    await page.getByRole("button", { name: "Add a sender" }).click();
    await see("pre", `url: ${base}api/v1/write`);
  });

  await step("query", async () => {
    await go("Query");
    await page.locator(".cm-content").click();
    await page.keyboard.type("sum by (cluster) (requests_to");
    const offer = page.locator(".cm-tooltip-autocomplete li", { hasText: "requests_total" });
    // On a machine that is starved the list has failed to open by itself.
    await offer.waitFor({ timeout: 15_000 }).catch(() => page.keyboard.press("Control+Space"));
    await offer.click();
    await page.keyboard.press("End");
    await page.keyboard.press("Enter");
    await see(".legend", /eu-1.*eu-2/s);
    await see(".facts", "complete");
    await page.getByRole("button", { name: "Table" }).click();
    await see("tbody tr", /eu-2.*\d/);
    await page.getByRole("button", { name: "Explain" }).click();
    await see("tbody tr", "sum by (cluster) (requests_total)");
    await page.getByRole("button", { name: "Run it and measure" }).click();
    await see(".panel", "Measured");
    await page.waitForURL(/g0.tab=explain/);
    await page.reload();
    await see("tbody tr", "sum by (cluster) (requests_total)");
  });

  await step("a link of Prometheus", async () => {
    await page.goto(`${base}graph?g0.expr=requests_total%7Bcluster%3D%22eu-1%22%7D+%3E+0&g0.tab=1&g1.expr=sun(up)&g1.tab=0`);
    await see("tbody tr", /cluster=eu-1/);
    await see(".failure", '1:1: parse error: unknown function with name "sun"');
    await see(".cm-lintRange-error", "sun");
  });

  await step("alerts", async () => {
    await go("Alerts");
    await see("tbody", /TooManyRequests.*firing.*eu-1/s);
    // What a Prometheus server of a cluster has found and written.
    await see("tbody", /PodRestarts.*pod=a.*pending.*eu-2/s);
    await page.getByLabel("Cluster").selectOption("eu-1");
    await page.locator("td", { hasText: "eu-2" }).first().waitFor({ state: "detached" });
    await page.getByRole("button", { name: "Rules" }).click();
    await see("tbody tr", "cluster:requests:sum");
  });

  await step("health", async () => {
    await go("Health");
    await see("tbody tr", "answers");
    await see(".problems li", "us-1");
    await see("dl", "Version");
    await see("code", "requests_total");
  });

  await step("series", async () => {
    await go("Series");
    // It was asked for above, and by a rule every second.
    await see("tbody tr[data-key=requests_total]", /requests_total.*\d (B|KiB).*\d s ago/s);
    await page.getByLabel("Drop requests_total").check();
    await see("pre", "regex: 'requests_total'");
    await page.getByRole("button", { name: "Clusters" }).click();
    await see("tbody tr[data-key=eu-2]", /\d (B|KiB)/);
    await page.getByRole("button", { name: "Label" }).click();
    await see("tbody tr[data-key=a]", /\d (B|KiB)/);
    await page.getByRole("button", { name: "The last 6h" }).click();
    await page.getByLabel("Cluster").selectOption("us-1");
    // Three that it sent, and one that a rule makes.
    await see(".figures", /^4 series/);
  });

  await step("another tenant", async () => {
    await page.getByLabel("Tenant").fill("nobody");
    await page.keyboard.press("Tab");
    await go("Senders");
    await see("h1", "Nothing has been sent yet");
  });

  if (wrong.length > 0) throw new Error(`${base}: ${wrong.join("\n")}`);
  await context.close();
}

try {
  for (const base of [`${server}/`, `${server}${prefix}/`, await proxy("/varve/")]) await visit(base);
} catch (error) {
  console.error(error.message);
  process.exitCode = 1;
}
await browser.close();
process.exit();
