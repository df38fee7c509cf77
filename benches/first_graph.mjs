// Measures how long the web UI takes to draw a one-day graph in a browser with an empty cache.
//
// Usage: node first_graph.mjs VARVE_URL
//
// The output is a JSON array with the seconds of each page load.

import { run, session } from "../tests/pages/browser.mjs";

const QUERIES = [
  "sum by (namespace) (rate(container_cpu_usage_seconds_total[5m]))",
  'container_memory_working_set_bytes{namespace="shop"}',
  'sum by (service) (rate({__name__=~".+_http_requests_total"}[5m]))',
];

await run(async () => {
  const [base, seconds] = [process.argv[2], []];
  for (const query of Array(4).fill(QUERIES).flat()) {
    const { page, close } = await session(base);
    const start = performance.now();
    await page.goto(`${base}/graph?g0.expr=${encodeURIComponent(query)}&g0.range_input=1d`);
    await page.waitForFunction(() => document.querySelector(".legend tbody tr"));
    seconds.push((performance.now() - start) / 1000);
    await close();
  }
  console.log(JSON.stringify(seconds));
});
