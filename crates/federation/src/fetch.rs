//! Fetches samples from another server for an import.

use std::collections::BTreeMap;

use varve_model::rollup::RollupNeeds;
use varve_model::{Error, ErrorKind, Labels, Matcher, Series, TenantId, TimeRange};
use varve_promql::source::{ReadStats, unlimited_budget};
use varve_tsdb::Chunk;

use crate::batches::{EncodedSeries, decoded};
use crate::client::{ClusterClient, Failure};
use crate::prometheus_client::PrometheusClient;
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
    let client = PrometheusClient::new(from).map_err(|error| Error::invalid(error.to_string()))?;
    let budget = unlimited_budget();
    let reads = ReadStats::default();
    let origin = Origin::new(&[TenantId::anonymous()], []);
    let read =
        client.read(&origin, matchers, (range, RollupNeeds::default()), (&budget, &reads)).await;
    let read = read.map_err(|failure| match failure {
        Failure::Unavailable(cause) | Failure::Unsupported(cause) => {
            Error::new(ErrorKind::Unavailable, format!("failed to read from {}: {cause}", from.url))
        }
        Failure::Refused(error) => error,
    })?;
    read.omissions.require_complete()?;
    let mut series: BTreeMap<Labels, Vec<Chunk>> = BTreeMap::new();
    for EncodedSeries { labels, chunks, .. } in read.series {
        series.entry(labels).or_default().extend(chunks);
    }
    let decode = move |(labels, chunks)| decoded(&EncodedSeries::new(labels, chunks), range);
    Ok(series.into_iter().map(decode))
}
