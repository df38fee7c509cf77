"""Sends one metric of each type with the OpenTelemetry SDK, configuring only the endpoint.

Usage: sdk.py http|grpc
"""

import sys

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource

if sys.argv[1] == "grpc":
    from opentelemetry.exporter.otlp.proto.grpc.metric_exporter import OTLPMetricExporter
else:
    from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter

resource = Resource.create(
    {"service.namespace": "shop", "service.name": sys.argv[1], "service.instance.id": "pod-1", "k8s.pod.name": "x"}
)
views = [View(instrument_name="exp.size", aggregation=ExponentialBucketHistogramAggregation())]
reader = PeriodicExportingMetricReader(OTLPMetricExporter(), export_interval_millis=3_600_000)
provider = MeterProvider(resource=resource, metric_readers=[reader], views=views)
meter = provider.get_meter("io.varve.test")

meter.create_counter("http.server.requests", unit="{request}").add(5, {"http.route": "/a"})
meter.create_up_down_counter("active.conns", unit="1").add(3)
meter.create_gauge("memory.used", unit="By").set(1.5e6, {"pool": "old"})
latency = meter.create_histogram(
    "latency", unit="s", explicit_bucket_boundaries_advisory=[0.1, 1.0]
)
sizes = meter.create_histogram("exp.size", unit="By")
for value in (0.05, 0.5, 5.0):
    latency.record(value)
    sizes.record(value)
if not provider.force_flush():
    sys.exit("failed to export the metrics")
provider.shutdown()
