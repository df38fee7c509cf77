//! Fetches samples from another server for an import or a repair.

use std::collections::BTreeMap;

use varve_model::rollup::RollupNeeds;
use varve_model::{Error, ErrorKind, Labels, Matcher, Series, TenantId, TimeRange};
use varve_promql::source::{ReadStats, unlimited_budget};
use varve_tsdb::Chunk;

use crate::batches::{EncodedSeries, decoded};
use crate::client::{ClusterClient, Failure};
use crate::http::FrameReader;
use crate::prometheus_client::PrometheusClient;
use crate::selector::non_empty;
use crate::{ClusterConfig, Origin};

/// Reads the matching series and their samples in `range` from a Prometheus server.
///
/// The series are returned sorted by labels. All series are held in memory in encoded form, and
/// the iterator decodes them one at a time.
///
/// # Errors
/// Fails if the server is unreachable, rejects the request or reports missing samples. The iterator
/// yields an error for a series with corrupt samples.
pub async fn fetch(
    from: &ClusterConfig,
    matchers: &[Matcher],
    range: TimeRange,
) -> Result<impl Iterator<Item = Result<Series, Error>>, Error> {
    let PrometheusReader { client, origin, .. } = PrometheusReader::new(from)?;
    let (budget, reads) = (unlimited_budget(), ReadStats::default());
    let read =
        client.read(&origin, matchers, (range, RollupNeeds::default()), (&budget, &reads)).await;
    let read = read.map_err(|failure| to_error(failure, &from.url))?;
    read.omissions.require_complete()?;
    let mut series: BTreeMap<Labels, Vec<Chunk>> = BTreeMap::new();
    for EncodedSeries { labels, chunks, .. } in read.series {
        series.entry(labels).or_default().extend(chunks);
    }
    let decode = move |(labels, chunks)| decoded(&EncodedSeries::new(labels, chunks), range);
    Ok(series.into_iter().map(decode))
}

fn to_error(failure: Failure, url: &str) -> Error {
    match failure {
        Failure::Unavailable(cause) | Failure::Unsupported(cause) => {
            Error::new(ErrorKind::Unavailable, format!("failed to read from {url}: {cause}"))
        }
        Failure::Refused(error) => error,
    }
}

/// A Prometheus server whose samples are read with bounded memory. The caller must set timeouts.
pub struct PrometheusReader {
    client: PrometheusClient,
    origin: Origin,
    url: String,
}

/// The response to [`PrometheusReader::read`].
pub struct SeriesReader<'a>(FrameReader, &'a str);

impl PrometheusReader {
    /// Creates a reader without connecting.
    ///
    /// # Errors
    /// Fails if a header or a certificate is invalid.
    pub fn new(from: &ClusterConfig) -> Result<Self, Error> {
        let client =
            PrometheusClient::new(from).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(Self {
            client,
            origin: Origin::new(&[TenantId::anonymous()], []),
            url: from.url.clone(),
        })
    }

    /// Returns the server's current external labels.
    ///
    /// # Errors
    /// Fails if the server is unreachable or rejects the request.
    pub async fn external_labels(&self) -> Result<Labels, Error> {
        let labels = self.client.external_labels(&self.origin).await;
        Ok(labels.map_err(|failure| to_error(failure, &self.url))?.labels().clone())
    }

    /// Starts to read the samples in `range` of the series that `matcher` selects. The result has the server's external labels.
    ///
    /// # Errors
    /// Fails if the server is unreachable or rejects the request.
    pub async fn read(
        &self,
        matcher: Matcher,
        range: TimeRange,
    ) -> Result<SeriesReader<'_>, Error> {
        let matchers = non_empty(vec![matcher]);
        let frames = self.client.http.stream(&self.origin, &matchers, range).await;
        Ok(SeriesReader(frames.map_err(|failure| to_error(failure, &self.url))?, &self.url))
    }
}

impl SeriesReader<'_> {
    /// Returns the next series, about 1 MiB in encoded form, or `None` at the end. A long series can
    /// continue in the next result.
    ///
    /// # Errors
    /// Fails if the response is interrupted or corrupt.
    pub async fn next(&mut self) -> Result<Option<Vec<Series>>, Error> {
        self.0.next().await.map_err(|failure| to_error(failure, self.1))
    }
}
