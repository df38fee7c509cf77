// Tests completion and highlighting in the query editor. Argument: the URL of a server with the data that
// tests/system/pages.rs writes.

import assert from "node:assert/strict";

import { eventually, run, session } from "./browser.mjs";

const base = `${process.argv[2]}/`;
const metric = "room.température.max";

await run(async () => {
  const { page, step, close } = await session(base);
  await page.goto(`${base}query`);
  const editor = page.locator(".cm-content");
  /** Replaces the query, and moves the cursor between `before` and `after`. */
  const enter = async (before, after = "") => {
    await editor.press("Escape");
    await editor.press("Control+a");
    await editor.press("Backspace");
    await page.keyboard.insertText(before + after);
    for (const _ of after) await editor.press("ArrowLeft");
  };

  await step("completion", async () => {
    for (const [before, after, option, expected] of [
      ["room.tempé", "", metric, metric],
      [`${metric}{場所.n`, "}", "場所.name", `${metric}{場所.name}`],
      ["sum by (場所.n", `) (${metric})`, "場所.name", `sum by (場所.name) (${metric})`],
      [`${metric}{場所.name="fi`, '"}', "floor", `${metric}{場所.name="first\\nfloor"}`],
      ["up bit", "", "bitxor", "up bitxor"],
      ["up bitand room.t", "", metric, `up bitand ${metric}`],
      ["integ", "", "integral", "integral"],
    ]) {
      await enter(before, after);
      await editor.press("Control+Space");
      await page.locator(".cm-tooltip-autocomplete li", { hasText: option }).click();
      await eventually(async () => assert.equal(await editor.textContent(), expected));
    }
  });

  await step("highlighting", async () => {
    // The underline of a parse error can split a token into several elements.
    await page.route("**/parse_query", (route) => route.abort());
    await enter(
      `rate(up{job="a"}[5m]) + integral(${metric}{場所.name="b"}[STEP()]) bitand 0XF_F BITOR 2. ` +
        'bitxor fill(7) count_values("v", mad_over_time(bitor[1m:]))',
    );
    const color = (token) =>
      editor.getByText(token, { exact: true }).evaluate((span) => getComputedStyle(span).color);
    for (const [reference, ...tokens] of [
      ["rate", "integral", "STEP", "fill", "count_values", "mad_over_time"],
      ["+", "bitand", "BITOR", "bitxor"],
      ["7", "0XF_F", "2."],
      ["up", metric, "bitor"],
      ["job", "場所.name"],
    ]) {
      for (const token of tokens) {
        await eventually(async () => assert.equal(await color(token), await color(reference), token));
      }
    }
  });

  await close();
});
