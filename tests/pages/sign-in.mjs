// Signs two users in to one tab. Arguments: the URL of a server, and the tokens of the tenants `shop` and
// `bank`. Each tenant has a metric that is named after it.

import assert from "node:assert/strict";

import { run, session } from "./browser.mjs";

const [server, token, nextToken] = process.argv.slice(2);

await run(async () => {
  const { page, see, go, press, assertFits, step, close } = await session(`${server}/`);
  const signIn = async (text, tenant = "shop") => {
    await page.getByLabel("Token").fill(text);
    await page.getByRole("main").getByLabel("Tenant").fill(tenant);
    await press("Sign in");
  };

  await step("wrong token", async () => {
    await page.goto(`${server}/query?g0.expr=6*7&g0.tab=1`);
    await signIn("wrong-0123456789abcdef");
    await see("form .error", /./);
  });

  await step("the requested page opens", async () => {
    await signIn(token);
    await see("tbody", "42");
    await page.reload();
    await see("tbody", "42");
    await assertFits();
    assert.ok(!(await page.evaluate(() => location.href + JSON.stringify(localStorage))).includes(token));
  });

  const editor = page.locator(".cm-content");
  const options = page.locator(".cm-tooltip-autocomplete li");
  const enter = async (text) => {
    await editor.press("Control+a");
    await editor.press("Backspace");
    await page.keyboard.insertText(text);
  };
  const complete = async (expected) => {
    await enter("metric_of");
    await editor.press("Control+Space");
    await see(".cm-tooltip-autocomplete li", expected);
    assert.equal(await options.filter({ hasText: "metric_of_" }).count(), 1);
    await editor.press("Escape");
  };
  const selectTenant = async (name) => {
    await page.locator("#tenant").fill(name);
    await page.locator("#tenant").press("Enter");
  };
  const assertNoTrace = async () => {
    const kept = await page.evaluate(() => {
      const fields = [...document.querySelectorAll("input")].map((input) => input.value);
      return JSON.stringify([location.href, localStorage, sessionStorage, fields, document.body.innerText]);
    });
    for (const trace of ["shop", "6*7", token]) assert.ok(!kept.includes(trace), kept);
  };

  await step("the first user works", async () => {
    await selectTenant("");
    await complete("metric_of_shop");
    await enter("metric_of_shop");
    await press("Run");
    await see("tbody", "metric_of_shop");
    await page.goto(`${server}/query?g0.expr=metric_of_shop&g0.tab=1`);
    await complete("metric_of_shop");
    await selectTenant("shop");
    await go("Alerts");
  });

  await step("sign out", async () => {
    await press("Sign out");
    await see("h1", "Sign in");
    await assertNoTrace();
  });

  await step("the next user finds nothing of the first", async () => {
    await signIn(nextToken, "");
    await go("Query");
    await press("History");
    await see("dialog", "The history is empty.");
    await page.keyboard.press("Escape");
    await complete("metric_of_bank");
    for (let entry = 0; entry < 3; entry++) {
      await page.goBack();
      await see("nav [aria-current]", "Senders");
      await assertNoTrace();
    }
  });

  await close();
});
