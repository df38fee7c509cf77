// Signs in to the web UI. Arguments: the URL of a server, and a token that may read only the tenant `shop`.

import assert from "node:assert/strict";

import { run, session } from "./browser.mjs";

const [server, token] = process.argv.slice(2);

await run(async () => {
  const { page, see, press, assertFits, step, close } = await session(`${server}/`);
  const signIn = async (text) => {
    await page.getByLabel("Token").fill(text);
    await page.getByRole("main").getByLabel("Tenant").fill("shop");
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

  await step("sign out", async () => {
    await press("Sign out");
    await see("h1", "Sign in");
    assert.ok(!(await page.evaluate(() => JSON.stringify(sessionStorage))).includes(token));
  });

  await close();
});
