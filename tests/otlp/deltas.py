"""Exports three collections with the OpenTelemetry SDK. Every endpoint receives the same points.

Usage: deltas.py PROTOCOL=URL...   where PROTOCOL is http or grpc
The environment selects the temporality.
"""

import sys
import time

from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter as Grpc
from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter as Http
from opentelemetry.metrics import Observation
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader, MetricExportResult
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource

endpoints = (argument.split("=", 1) for argument in sys.argv[1:])
exporters = [{"http": Http, "grpc": Grpc}[kind](endpoint=url, timeout=60) for kind, url in endpoints]
reader = InMemoryMetricReader(preferred_temporality=exporters[0]._preferred_temporality)
provider = MeterProvider(
    resource=Resource.create({"service.name": "shop", "service.instance.id": "pod-1"}),
    metric_readers=[reader],
    views=[View(instrument_name="size", aggregation=ExponentialBucketHistogramAggregation())],
)
meter = provider.get_meter("io.varve.test")
jobs = meter.create_counter("jobs")
connections = meter.create_up_down_counter("connections")
memory = meter.create_gauge("memory", unit="By")
latency = meter.create_histogram("latency", unit="s")
size = meter.create_histogram("size", unit="By")
meter.create_observable_counter("cpu", [lambda _: [Observation(time.process_time())]], unit="s")

for count in (5, 7, 2):
    jobs.add(count, {"queue.name": "a"})
    connections.add(count - 4)
    memory.set(count)
    for value in range(count):
        latency.record(value * 2.5)
        size.record(value * count)
    # Give each collection its own millisecond.
    time.sleep(0.02)
    metrics = reader.get_metrics_data()
    for exporter in exporters:
        if exporter.export(metrics) != MetricExportResult.SUCCESS:
            sys.exit("failed to export the metrics")
