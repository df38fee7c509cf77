// Tests the navigation's problem count, with a stub for the browser.

import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { build } from "esbuild";

const { outputFiles } = await build({
  entryPoints: [fileURLToPath(new URL("../src/health-badge.ts", import.meta.url))],
  bundle: true,
  format: "esm",
  write: false,
});

/** Loads a new copy of the module, and returns the badge after one request for the cluster status. */
async function badgeAfter(name, respond) {
  const { promise: polled, resolve } = Promise.withResolvers();
  globalThis.document = {
    baseURI: "http://varve/",
    documentElement: { dataset: {} },
    createElement: () => ({ hidden: true, setAttribute() {} }),
    addEventListener() {},
    // The poll reads this property when it has finished. A hidden page does not poll again.
    get hidden() {
      resolve();
      return true;
    },
  };
  globalThis.fetch = async (url) =>
    url.pathname.endsWith("admin/cluster") ? respond() : Response.json({ status: "success", data: {} });
  const source = `${outputFiles[0].text}\n//# sourceURL=${encodeURIComponent(name)}`;
  const { healthBadge, pollProblemCount } = await import(
    `data:text/javascript,${encodeURIComponent(source)}`
  );
  pollProblemCount(new AbortController().signal);
  await polled;
  return healthBadge.hidden ? "hidden" : healthBadge.textContent;
}

const failure = (status) => () => Response.json({ status: "error" }, { status });
const problems = (list) => () => Response.json({ status: "success", data: { problems: list } });

for (const [name, respond, expected] of [
  ["an unavailable status", failure(503), "?"],
  ["a network error", () => Promise.reject(new TypeError()), "?"],
  ["a denied request", failure(403), "hidden"],
  ["a healthy cluster", problems([]), "hidden"],
  ["a problem", problems([{ summary: "node 1 is down" }]), "1"],
]) {
  test(`the badge is ${expected} for ${name}`, async () => {
    assert.equal(await badgeAfter(name, respond), expected);
  });
}
