//! Builds the OTLP exporter on Varve's own HTTP and gRPC clients, which reload their certificates.

use std::sync::Arc;

use async_trait::async_trait;
use hyper_util::rt::TokioIo;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{
    Protocol, SpanExporter, WithExportConfig, WithHttpConfig, WithTonicConfig,
};
use tokio::sync::watch;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::service_fn;
use varve_runtime::watch_files;
use varve_tls::{Connector, redirect_policy};

use super::{ExportSettings, ExportStatus};

/// Creates the exporter without connecting.
pub(super) fn exporter(
    settings: &ExportSettings,
    status: &ExportStatus,
) -> Result<SpanExporter, String> {
    let (builder, timeout) = (SpanExporter::builder(), settings.request_timeout);
    let exporter = if settings.is_grpc {
        let builder = builder.with_tonic().with_channel(channel(settings)?);
        builder.with_protocol(Protocol::Grpc).with_timeout(timeout).build()
    } else {
        let tls = settings.clone();
        let client = watch_files("certificates", move |files| {
            let builder = tls.read_tls(files)?.http_client();
            let builder = builder.redirect(redirect_policy(tls.has_headers));
            builder.timeout(timeout).build().map_err(|error| error.to_string())
        })?;
        let builder =
            builder.with_http().with_http_client(Client { client, status: status.clone() });
        let builder = builder.with_endpoint(settings.endpoint.as_str());
        builder.with_protocol(Protocol::HttpBinary).with_timeout(timeout).build()
    };
    exporter.map_err(|error| error.to_string())
}

fn channel(settings: &ExportSettings) -> Result<Channel, String> {
    let (url, timeout) = (&settings.endpoint, settings.request_timeout);
    let endpoint = Endpoint::from_shared(url.to_string()).map_err(|error| error.to_string())?;
    let endpoint = endpoint.connect_timeout(timeout).timeout(timeout);
    if url.scheme() != "https" {
        return Ok(endpoint.connect_lazy());
    }
    let address = format!("{}:{}", url.host_str().unwrap_or_default(), url.port().unwrap_or(443));
    let tls = settings.clone();
    let connector = Connector::new(None, move |files| tls.read_tls(files))?;
    Ok(endpoint.connect_with_connector_lazy(service_fn(move |_: Uri| {
        let (connector, address) = (connector.clone(), address.clone());
        async move { connector.connect(&address, timeout).await.map(TokioIo::new) }
    })))
}

/// The HTTP client of the exporter.
#[derive(Debug)]
struct Client {
    client: watch::Receiver<Arc<reqwest::Client>>,
    /// Receives the causes of network errors, which the exporter discards.
    status: ExportStatus,
}

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let client = Arc::clone(&self.client.borrow());
        let result = client.execute(request.try_into()?).await;
        self.status.set_network_error(result.as_ref().err().map(|error| root_cause(error)));
        let received = result?;
        // The body is not read, because it only describes errors and could be of any size.
        let mut response = Response::new(Bytes::new());
        *response.status_mut() = received.status();
        *response.headers_mut() = received.headers().clone();
        Ok(response)
    }
}

fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}
