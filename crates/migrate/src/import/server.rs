//! Reads an import from a running server: Prometheus by remote read, or VictoriaMetrics by its
//! export API.

use std::collections::HashSet;
use std::time::Duration;

use serde_json::Value;
use varve_federation::ExternalLabels;
use varve_model::{DAY_MS, Labels, METRIC_NAME, MatchOp, Matcher, Series, TimeRange, WINDOW_MS};
use varve_tsdb::block::{BlockError, BlockMeta, BlockSeries, Compaction};
use varve_tsdb::{StartTimestamps, chunks};
use xxhash_rust::xxh3::xxh3_64;

use super::SourceBlock;
use super::find::BlockDir;
use super::victoria::VictoriaMetrics;
use crate::endpoint::READ_TIMEOUT;
use crate::error::Result;
use crate::table::utc;
use crate::{Endpoint, MigrateError};

/// Maximum length of the imported time range. Each period of the range is planned in memory.
const MAX_RANGE_MS: i64 = 60 * 366 * DAY_MS;
/// Timeout for the request for the server's configuration.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(30);

/// The data to read from a running server.
pub struct Server {
    pub(super) endpoint: Endpoint,
    range: TimeRange,
    selectors: Vec<Vec<Matcher>>,
    run_id: String,
    /// The labels that the server adds to its series, or `None` if it does not report them.
    pub(super) external_labels: Option<Labels>,
    /// The client of the export API, or `None` for a server with remote read.
    victoria: Option<VictoriaMetrics>,
}

impl Server {
    /// Detects the API of a server. The periods that an earlier import with the same `run_id` has
    /// committed are not read again.
    ///
    /// # Errors
    /// Fails if the server is unreachable or rejects the credentials, or if `range` is too long.
    pub async fn connect(
        endpoint: Endpoint,
        range: TimeRange,
        selectors: Vec<Vec<Matcher>>,
        run_id: String,
    ) -> Result<Self> {
        if range.end.saturating_sub(range.start) > MAX_RANGE_MS {
            return Err(failure(&endpoint, "--start and --end must be at most 60 years apart"));
        }
        let victoria = VictoriaMetrics::detect(&endpoint).await?;
        let external_labels = match victoria {
            Some(_) => Some(Labels::empty()),
            None => external_labels(&endpoint).await,
        };
        Ok(Self { endpoint, range, selectors, run_id, external_labels, victoria })
    }

    /// Returns one block for each period that is read with one request. The blocks cover whole days,
    /// so that the plan recognizes the server in earlier imports of these days.
    pub(super) fn blocks(&self) -> Vec<BlockDir> {
        // A remote read response is held in memory, and an export is streamed.
        let length = if self.victoria.is_some() { DAY_MS } else { WINDOW_MS };
        let whole = self.range.whole(DAY_MS);
        let identity = xxh3_64(self.endpoint.identity().as_bytes());
        let block = |start: i64| {
            let (min_time, max_time) = (start + 1, start + length + 1);
            let ulid = format!("{}/{start}", self.run_id);
            let sources = Some(vec![format!("{identity:016x}/{start}")]);
            let compaction = Compaction { sources, ..Compaction::default() };
            let meta = BlockMeta { ulid, min_time, max_time, compaction, ..BlockMeta::default() };
            BlockDir::Complete(Box::new(SourceBlock { path: utc(start), meta, is_marked: false }))
        };
        (whole.start..whole.end).step_by(length as usize).map(block).collect()
    }

    /// Passes the series with samples in `range` to `visit`.
    pub(super) async fn read(
        &self,
        range: TimeRange,
        visit: &mut dyn FnMut(BlockSeries) -> Result<()>,
    ) -> Result<()> {
        // Selectors can overlap, and one response can have a series in several parts.
        let mut earlier = HashSet::new();
        for (at, matchers) in self.selectors.iter().enumerate() {
            let mut visited = Vec::new();
            let mut visit_new = |series: Series| {
                if earlier.contains(&series.labels) {
                    return Ok(());
                }
                if at + 1 < self.selectors.len() {
                    visited.push(series.labels.clone());
                }
                visit(encode(series)?)
            };
            self.select(matchers, range, &mut visit_new).await?;
            earlier.extend(visited);
        }
        Ok(())
    }

    async fn select(
        &self,
        matchers: &[Matcher],
        range: TimeRange,
        visit: &mut dyn FnMut(Series) -> Result<()>,
    ) -> Result<()> {
        if let Some(victoria) = &self.victoria {
            return victoria.export(&self.endpoint, matchers, range, visit).await;
        }
        let config = self.endpoint.remote_read_config();
        // Remote read requires a matcher.
        let all = [Matcher::new(MatchOp::Regex, METRIC_NAME, ".+")?];
        let matchers = if matchers.is_empty() { &all[..] } else { matchers };
        let failed = |error| failure(&self.endpoint, self.endpoint.read_error(&error));
        let request = varve_federation::fetch(&config, matchers, range);
        let response = tokio::time::timeout(READ_TIMEOUT, request).await;
        let response = response.map_err(|_| failure(&self.endpoint, "remote read timed out"))?;
        response.map_err(failed)?.try_for_each(|series| visit(series.map_err(failed)?))
    }

    /// Returns warnings about the data that has been read.
    pub(super) fn warnings(&self) -> Vec<String> {
        self.victoria.iter().flat_map(VictoriaMetrics::warnings).collect()
    }
}

/// Returns the external labels in the server's configuration. A proxy may not forward the request.
async fn external_labels(endpoint: &Endpoint) -> Option<Labels> {
    let request = endpoint.client.get(endpoint.api("status/config")).timeout(CONFIG_TIMEOUT);
    let response: Value = request.send().await.ok()?.json().await.ok()?;
    let external = ExternalLabels::from_config(response["data"]["yaml"].as_str()?).ok()?;
    Some(external.labels().clone())
}

/// Returns the error for a failed request.
pub(super) fn failure(endpoint: &Endpoint, cause: impl ToString) -> MigrateError {
    MigrateError::Location { location: endpoint.to_string(), detail: cause.to_string() }
}

/// Encodes samples as the series of a block.
pub(super) fn encode(Series { labels, floats, histograms }: Series) -> Result<BlockSeries> {
    match chunks(&floats, &histograms, StartTimestamps::Kept).collect() {
        Ok(chunks) => Ok(BlockSeries { labels, chunks, deleted: Vec::new() }),
        Err(source) => Err(BlockError::Chunk { labels, source }.into()),
    }
}
