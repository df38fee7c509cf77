// Loads a dashboard's variables and panels with the Prometheus plugin of Perses, and compares the
// results from Varve and Prometheus. tests/system/perses.rs writes the samples.
//
// Usage: node dashboard.mjs PLUGIN VARVE_URL PROMETHEUS_URL HISTORY_START_MS NOW_MS

import assert from "node:assert/strict";
import { createRequire } from "node:module";

const [pluginPath, varveRoot, prometheus, ...times] = process.argv.slice(2);
const [historyStart, now] = times.map(Number);
const varve = `${varveRoot}/prometheus`;
const plugin = createRequire(import.meta.url)(pluginPath);

const HOUR_MS = 3_600_000;
const TIMEOUT_MS = 60_000;
// The tolerance of tests/src/compare.rs.
const RELATIVE_TOLERANCE = 1e-12;

const range = (start, end) => ({ start: new Date(start), end: new Date(end) });
const history = range(historyStart + HOUR_MS, historyStart + 8 * HOUR_MS);
// `resolutions` describes the blocks that are read. Recent samples are in a head or in a raw block,
// depending on the time of day.
const VIEWS = [
  { timeRange: range(now - HOUR_MS, now), scrapeInterval: "1m", resolutions: /^(raw)?$/ },
  { timeRange: history, scrapeInterval: "5m", resolutions: /^5m$/ },
  { timeRange: history, scrapeInterval: "1h", resolutions: /^1h$/ },
  { timeRange: range(historyStart, now), scrapeInterval: "1h", resolutions: /^(raw,)?1h$/ },
];
const SELECTION = { cluster: { value: "eu" }, pod: { value: ["api-1", "api-3"] } };
const VARIABLES = [
  [plugin.PrometheusLabelNamesVariable, { matchers: ["requests_total"] }, ["__name__", "cluster", "pod"]],
  [plugin.PrometheusLabelValuesVariable, { labelName: "cluster", matchers: ["requests_total"] }, ["eu", "us"]],
  [
    plugin.PrometheusLabelValuesVariable,
    { labelName: "pod", matchers: ['requests_total{cluster="$cluster"}'] },
    ["api-1", "api-2"],
  ],
  [
    plugin.PrometheusPromQLVariable,
    { labelName: "pod", expr: 'last_over_time(requests_total{cluster!="$cluster"}[1h])' },
    ["api-3"],
  ],
];
// Each panel shows two series.
const PANELS = [
  { query: 'requests_total{cluster="$cluster"}', seriesNameFormat: "{{pod}}" },
  { query: "sum by (cluster) (rate(requests_total[$__rate_interval]))", seriesNameFormat: "{{cluster}}" },
  { query: 'max_over_time(requests_total{pod=~"$pod"}[$__interval])', seriesNameFormat: "{{pod}}" },
];

// The plugin does not return the response headers of a panel, which name the resolutions.
let lastResponse;
const nativeFetch = globalThis.fetch;
globalThis.fetch = async (url, init) =>
  (lastResponse = await nativeFetch(url, { ...init, signal: AbortSignal.timeout(TIMEOUT_MS) }));

const client = (directUrl) => plugin.PrometheusDatasource.createClient({ directUrl }, {});

/** Returns the state that the Perses application passes to its plugins. */
function context(url, { timeRange, scrapeInterval }, mode) {
  const datasourceStore = {
    listDatasourceSelectItems: async () => [],
    getDatasource: async () => ({ plugin: { spec: { scrapeInterval } } }),
    getDatasourceClient: async () => client(url),
  };
  return { datasourceStore, timeRange, mode, variables: SELECTION, variableState: SELECTION };
}

async function loadPanel(url, panel, view, mode) {
  const data = await plugin.PrometheusTimeSeriesQuery.getTimeSeriesData(panel, context(url, view, mode));
  assert.deepEqual(data.metadata.notices, []);
  return data.series.sort((a, b) => a.formattedName.localeCompare(b.formattedName));
}

async function checkPanel(panel, view, mode) {
  const expected = await loadPanel(prometheus, panel, view, mode);
  const actual = await loadPanel(varve, panel, view, mode);
  assert.equal(expected.length, 2);
  const withoutValues = (series) => ({ ...series, values: series.values.map(([time]) => time) });
  assert.deepEqual(actual.map(withoutValues), expected.map(withoutValues));
  for (const [i, { name, values }] of expected.entries()) {
    for (const [j, [time, want]] of values.entries()) {
      const got = actual[i].values[j][1];
      const isEqual = Math.abs(got - want) <= RELATIVE_TOLERANCE * Math.abs(want);
      assert.ok(isEqual, `${name} at ${time}: got ${got}, expected ${want}`);
    }
  }
  if (mode === "range") {
    assert.match(JSON.parse(lastResponse.headers.get("x-varve-coverage")).resolutions.join(), view.resolutions);
  }
}

for (const url of [varveRoot, varve, `${varveRoot}/tenant/anonymous`]) {
  assert.ok(await client(url).healthCheck(), `the health check of ${url} failed`);
}

for (const view of VIEWS) {
  for (const [variable, spec, expected] of VARIABLES) {
    const options = await variable.getVariableOptions(spec, context(varve, view));
    assert.deepEqual(options.data.map(({ value }) => value), expected);
  }
  for (const panel of PANELS) {
    for (const mode of ["range", "instant"]) {
      await checkPanel(panel, view, mode).catch((cause) => {
        throw new Error(`${mode} query ${panel.query} in ${JSON.stringify(view)}`, { cause });
      });
    }
  }
}

// The query editor's tree view.
const syntaxTree = async (url) => (await client(url).parseQuery({ query: "sum(rate(requests_total[5m]))" })).data;
assert.deepEqual(await syntaxTree(varve), await syntaxTree(prometheus));
