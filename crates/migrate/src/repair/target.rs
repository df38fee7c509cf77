//! The client of the Varve cluster to which a `remote_write` entry sends.

use std::path::Path;
use std::time::Duration;

use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use reqwest::{Client, Response, StatusCode, Url};
use serde::Deserialize;
use tokio::time::{Instant, sleep};
use varve_model::shell::{option, quote};
use varve_model::{Labels, METRIC_NAME, Series, with_causes};
use varve_relabel::relabel;
use varve_wire::prompb::{self, RequestV2};

use super::config::RemoteWrite;
use crate::write_url::{WriteUrl, public_url};

const CONTENT_TYPE_V2: &str = "application/x-protobuf;proto=io.prometheus.write.v2.Request";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for which a write is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Delay before a retry, unless the response specifies one.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Maximum length of the part of an error response that is reported, in bytes.
const MAX_ERROR_BYTES: usize = 1000;

/// The response of `/api/v1/write/gaps`. Times are in milliseconds since the epoch.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Gaps {
    pub(super) checked_ms: i64,
    pub(super) gaps: Vec<(i64, i64)>,
    /// The tenant of the sender. Release 0.3.0 does not report it.
    pub(super) tenant: Option<String>,
}

#[derive(Deserialize)]
struct Envelope {
    data: Gaps,
}

/// A Varve cluster with the settings of its `remote_write` entry.
pub(super) struct Target {
    /// The URL without credentials.
    pub(super) name: String,
    /// The URL, with the path that precedes the write path.
    base: Url,
    /// The URL of the cluster, without credentials.
    server: String,
    tenant: Option<String>,
    client: Client,
    entry: RemoteWrite,
}

impl Target {
    /// Returns `None` if the URL has no path of Varve. Relative file names start at `directory`.
    pub(super) fn new(entry: RemoteWrite, directory: &Path) -> Result<Option<Self>, String> {
        let url =
            Url::parse(&entry.url).map_err(|error| format!("invalid remote_write URL: {error}"))?;
        let Some(WriteUrl { prefix, server, tenant }) = WriteUrl::new(&url) else {
            return Ok(None);
        };
        let (name, mut base, tenant) = (public_url(&url), url.clone(), tenant.map(str::to_owned));
        base.set_path(prefix);
        let client = entry.client(directory).and_then(|builder| {
            builder.timeout(REQUEST_TIMEOUT).build().map_err(|error| with_causes(&error))
        });
        let client = client
            .map_err(|cause| format!("failed to use the remote_write entry for {name}: {cause}"))?;
        Ok(Some(Self { name, base, server, tenant, client, entry }))
    }

    /// Returns the flags that select the cluster and the tenant in another command.
    pub(super) fn flags(&self) -> String {
        let tenant = self.tenant.as_ref().map(|tenant| format!(" {}", option("--tenant", tenant)));
        format!("--url {}{}", quote(&self.server), tenant.unwrap_or_default())
    }

    fn url(&self, route: &str) -> Url {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/api/v1/write/{route}", self.base.path().trim_end_matches('/')));
        url
    }

    /// Returns the gaps of the sender with these external labels, or `None` if the server lacks the route.
    pub(super) async fn gaps(&mut self, external: &Labels) -> Result<Option<Gaps>, String> {
        let up = external.builder().set(METRIC_NAME, "up").build();
        let sent = relabel(&up, &self.entry.write_relabel_configs).unwrap_or(up);
        let sender = ["cluster", "prometheus"].map(|name| (name, sent.get(name)));
        let failed = |cause: String| format!("failed to list the gaps at {}: {cause}", self.name);
        let response = self.client.get(self.url("gaps")).query(&sender).send().await;
        let response = response.map_err(|error| failed(with_causes(&error.without_url())))?;
        match response.status() {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => Ok(None),
            StatusCode::OK => match response.json::<Envelope>().await {
                Ok(Envelope { data }) => {
                    self.tenant = data.tenant.clone().or(self.tenant.take());
                    Ok(Some(data))
                }
                Err(error) => Err(failed(with_causes(&error.without_url()))),
            },
            _ => Err(failed(describe(response).await)),
        }
    }

    /// Returns a series as Prometheus sends it, or `None` if Prometheus sends none of its samples.
    pub(super) fn as_sent(&self, series: Series) -> Option<Series> {
        let labels = relabel(&series.labels, &self.entry.write_relabel_configs)?;
        let histograms = self.entry.send_native_histograms.then_some(series.histograms);
        let sent =
            Series { labels, floats: series.floats, histograms: histograms.unwrap_or_default() };
        (sample_count(&sent) > 0).then_some(sent)
    }

    /// Writes a request. Returns the response if Varve has permanently refused some samples. All other samples
    /// are durable on return.
    pub(super) async fn write(&self, request: RequestV2) -> Result<Option<String>, String> {
        let (body, deadline) =
            (prompb::compress(&request.finish()), Instant::now() + RETRY_TIMEOUT);
        let failed = |cause: String| Err(format!("failed to write to {}: {cause}", self.name));
        loop {
            let request = self.client.post(self.url("repair")).body(body.clone());
            let request =
                request.header(CONTENT_TYPE, CONTENT_TYPE_V2).header(CONTENT_ENCODING, "snappy");
            let (delay, cause) = match request.send().await {
                Err(error) => (RETRY_DELAY, with_causes(&error.without_url())),
                Ok(response) => match response.status().as_u16() {
                    200..300 => return Ok(None),
                    400 => return Ok(Some(describe(response).await)),
                    429 | 500.. => (retry_delay(&response), describe(response).await),
                    _ => return failed(describe(response).await),
                },
            };
            if Instant::now() + delay > deadline {
                return failed(cause);
            }
            sleep(delay).await;
        }
    }
}

pub(super) fn sample_count(series: &Series) -> usize {
    series.floats.times.len() + series.histograms.times.len()
}

fn retry_delay(response: &Response) -> Duration {
    let seconds = response.headers().get(RETRY_AFTER).and_then(|at| at.to_str().ok()?.parse().ok());
    seconds.map_or(RETRY_DELAY, Duration::from_secs).clamp(Duration::from_secs(1), REQUEST_TIMEOUT)
}

/// Returns the status and the start of the body of an error response.
async fn describe(mut response: Response) -> String {
    let start = response.chunk().await.ok().flatten().unwrap_or_default();
    let text = String::from_utf8_lossy(&start[..start.len().min(MAX_ERROR_BYTES)]);
    format!("{}: {}", response.status(), text.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_select_the_server_and_the_tenant_without_credentials() {
        let mut entry = RemoteWrite::default();
        entry.url = "http://ann:sesame@varve:9009/a/tenant/shop(eu)/api/v1/write".to_owned();
        let target = Target::new(entry, Path::new(".")).expect("a valid entry");
        assert_eq!(
            target.expect("a path of Varve").flags(),
            "--url http://varve:9009/a --tenant 'shop(eu)'"
        );
    }
}
