// Exports three collections with the OpenTelemetry SDK. Every endpoint receives the same points.
//
// Usage: deltas.cjs PROTOCOL=URL...   where PROTOCOL is http (protobuf) or json
// The environment selects the temporality.

const { setTimeout: sleep } = require("node:timers/promises");
const { resourceFromAttributes } = require("@opentelemetry/resources");
const { AggregationType, MeterProvider, MetricReader } = require("@opentelemetry/sdk-metrics");

const protocols = {
  http: require("@opentelemetry/exporter-metrics-otlp-proto"),
  json: require("@opentelemetry/exporter-metrics-otlp-http"),
};

class ManualReader extends MetricReader {
  async onForceFlush() {}
  async onShutdown() {}
}

async function main() {
  const exporters = process.argv.slice(2).map((argument) => {
    const [protocol, url] = argument.split("=");
    return new protocols[protocol].OTLPMetricExporter({ url, timeoutMillis: 60_000 });
  });
  const reader = new ManualReader({
    aggregationTemporalitySelector: (type) => exporters[0].selectAggregationTemporality(type),
  });
  const meter = new MeterProvider({
    resource: resourceFromAttributes({ "service.name": "shop", "k8s.pod.name": "x" }),
    readers: [reader],
    views: [{ instrumentName: "size", aggregation: { type: AggregationType.EXPONENTIAL_HISTOGRAM } }],
  }).getMeter("io.varve.test");
  const jobs = meter.createCounter("jobs");
  const connections = meter.createUpDownCounter("connections");
  const memory = meter.createGauge("memory", { unit: "By" });
  const latency = meter.createHistogram("latency", { unit: "s" });
  const size = meter.createHistogram("size", { unit: "By" });
  const uptime = meter.createObservableCounter("uptime", { unit: "s" });
  uptime.addCallback((result) => result.observe(process.uptime()));

  for (const count of [5, 7, 2]) {
    jobs.add(count, { "queue.name": "a" });
    connections.add(count - 4);
    memory.record(count);
    for (let value = 0; value < count; value++) {
      latency.record(value * 2.5);
      size.record(value * count);
    }
    // Give each collection its own millisecond.
    await sleep(20);
    const { resourceMetrics } = await reader.collect();
    for (const exporter of exporters) {
      const { code, error } = await new Promise((done) => exporter.export(resourceMetrics, done));
      if (code !== 0) throw error;
    }
  }
}

main();
