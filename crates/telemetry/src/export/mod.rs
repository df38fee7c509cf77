//! Exports spans to an OpenTelemetry collector.
//!
//! A request only adds its finished spans to a bounded queue, and drops them if the queue is full.
//! The SDK's thread takes batches from the queue and exports one at a time.

mod settings;
mod status;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use opentelemetry::global::BoxedTracer;
use opentelemetry::trace::TracerProvider;
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::resource::EnvResourceDetector;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, SdkTracerProvider, Span, SpanData, SpanExporter,
    SpanProcessor,
};
use tokio::runtime::Handle;
use tokio::time::timeout;

pub use settings::ExportSettings;
pub use status::ExportStatus;

/// Maximum time for which a stopping process waits for the export of its last spans.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// The running trace export. Dropping it exports the queued spans, and blocks for up to two
/// seconds.
pub struct TraceExport(SdkTracerProvider);

impl TraceExport {
    /// Enables tracing in this process. `instance` is the default of the resource attribute
    /// `service.instance.id`. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the certificates cannot be loaded.
    pub fn start(
        settings: &ExportSettings,
        instance: &str,
        status: ExportStatus,
    ) -> Result<Self, String> {
        let otlp = transport::exporter(settings, &status);
        let otlp = otlp.map_err(|error| format!("failed to start the trace export: {error}"))?;
        let collector = settings.endpoint.origin().ascii_serialization();
        tracing::info!(%collector, "exporting traces");
        let exporter = Exporter {
            otlp: Arc::new(otlp),
            runtime: Handle::current(),
            timeout: settings.export_timeout,
            collector,
            status: status.clone(),
        };
        let batches =
            BatchConfigBuilder::default().with_max_queue_size(settings.queue_size).build();
        let queue = BatchSpanProcessor::new(exporter, batches);
        // Later attributes replace earlier ones.
        let resource = Resource::builder_empty()
            .with_service_name("varve")
            .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
            .with_attribute(KeyValue::new("service.instance.id", instance.to_owned()))
            .with_detector(Box::new(EnvResourceDetector::new()))
            .with_attributes(
                settings.service_name.clone().map(|name| KeyValue::new("service.name", name)),
            );
        let provider = SdkTracerProvider::builder()
            .with_resource(resource.build())
            .with_span_processor(CountingProcessor { queue, status })
            .build();
        let tracer = BoxedTracer::new(Box::new(provider.tracer("varve")));
        varve_runtime::trace::install(tracer, Box::new(TraceContextPropagator::new()));
        Ok(Self(provider))
    }
}

impl Drop for TraceExport {
    fn drop(&mut self) {
        // `ExportStatus` has already logged a failed export.
        let _ = self.0.shutdown_with_timeout(FLUSH_TIMEOUT);
    }
}

/// Counts spans before they are queued, because the queue does not report the spans that it drops.
#[derive(Debug)]
struct CountingProcessor {
    queue: BatchSpanProcessor,
    status: ExportStatus,
}

impl SpanProcessor for CountingProcessor {
    fn on_start(&self, span: &mut Span, context: &Context) {
        self.queue.on_start(span, context);
    }

    fn on_end(&self, span: SpanData) {
        self.status.record_span();
        self.queue.on_end(span);
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.queue.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.queue.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.queue.set_resource(resource);
    }
}

/// Runs each export as a Tokio task, because the SDK's thread has no runtime.
#[derive(Debug)]
struct Exporter {
    otlp: Arc<opentelemetry_otlp::SpanExporter>,
    runtime: Handle,
    timeout: Duration,
    /// The scheme, host and port of the endpoint.
    collector: String,
    status: ExportStatus,
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let (otlp, limit, spans) = (Arc::clone(&self.otlp), self.timeout, batch.len());
        let task = self.runtime.spawn(async move {
            match timeout(limit, otlp.export(batch)).await {
                Ok(result) => result.map_err(|error| error.to_string()),
                Err(_) => Err(format!("no response within {limit:?} (OTEL_BSP_EXPORT_TIMEOUT)")),
            }
        });
        let result = task.await.unwrap_or_else(|error| Err(error.to_string()));
        self.status.record_export(&self.collector, spans, result);
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        // The SDK sets the resource before the first export, so there is no other reference.
        if let Some(otlp) = Arc::get_mut(&mut self.otlp) {
            otlp.set_resource(resource);
        }
    }
}
