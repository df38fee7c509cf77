// Starts Chromium and provides the helpers that the scripts in this directory share.

import { execSync } from "node:child_process";
import { createRequire } from "node:module";

const { chromium } = createRequire(`${process.env.VARVE_TOOLS}/node/`)("playwright-core");

const TIMEOUT_MS = 30_000;

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM ?? execSync("command -v chromium", { encoding: "utf8" }).trim(),
  // Chromium's sandbox does not work for root.
  args: process.getuid() === 0 ? ["--no-sandbox"] : [],
});

/** Opens a page for the UI at `base`. `close` fails after a script error or a request outside `base`. */
export async function session(base) {
  const context = await browser.newContext({
    timezoneId: "America/New_York",
    viewport: { width: 1440, height: 900 },
  });
  context.setDefaultTimeout(TIMEOUT_MS);
  const page = await context.newPage();
  const errors = [];
  page.on("pageerror", (error) => errors.push(`${error}`));
  page.on("console", (line) => line.text().includes("Content Security Policy") && errors.push(line.text()));
  page.on("request", (req) => req.url().startsWith(base) || errors.push(`request outside the base URL: ${req.url()}`));
  return {
    page,
    see: (selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor(),
    go: (name) => page.getByRole("navigation").getByRole("link", { name }).click(),
    press: (name, within = page) => within.getByRole("button", { name, exact: true }).click(),
    /** Fails if the page or one of its tables needs horizontal scrolling on a phone or a laptop. */
    assertFits: async () => {
      for (const width of [390, 1380]) {
        await page.setViewportSize({ width, height: 900 });
        const isClipped = await page
          .locator("html, .scroll")
          .evaluateAll((all) => all.some((element) => element.scrollWidth > element.clientWidth));
        if (isClipped) throw new Error(`${page.url()} is cut off at ${width} px`);
      }
    },
    step: async (name, task) => {
      try {
        await task();
      } catch (error) {
        throw new Error(`${base}, ${name}: ${error.message}\nPage text: ${await page.innerText("body")}`);
      }
    },
    close: async () => {
      if (errors.length > 0) throw new Error(`${base}: ${errors.join("\n")}`);
      await context.close();
    },
  };
}

/** Repeats `check` until it does not throw, or rethrows its error after the timeout. */
export async function eventually(check) {
  const deadline = Date.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

/** Runs `test`, prints any failure and ends the process. */
export async function run(test) {
  try {
    await test();
  } catch (error) {
    console.error(error.message);
    process.exitCode = 1;
  }
  await browser.close();
  process.exit();
}
