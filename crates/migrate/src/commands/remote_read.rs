//! Downloads data from a running Prometheus over remote read, as TSDB blocks for an import.

use std::path::Path;
use std::time::Duration;

use tokio::task::block_in_place;
use ulid::Ulid;
use varve_federation::{ClusterConfig, Kind};
use varve_model::{Error, Matcher, Series, TimeRange};
use varve_runtime::config::HumanDuration;
use varve_runtime::random_bytes;
use varve_tsdb::block::{BlockMeta, BlockWriter};
use varve_tsdb::{Chunk, StartTimestamps, chunks};

use super::{CommandError, PrintFn};

/// Time range of one request, equal to the length of a Prometheus block.
const WINDOW_MS: i64 = 2 * 60 * 60 * 1000;
/// Timeout for reading one window.
const READ_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// The data to read from a running Prometheus server.
#[derive(Debug)]
pub struct RemoteRead {
    /// The base URL of the server.
    pub url: String,
    /// Start of the time range (inclusive), in milliseconds since the epoch.
    pub start: i64,
    /// End of the time range (exclusive), in milliseconds since the epoch.
    pub end: i64,
    /// Matchers that select the series. Remote read requires at least one.
    pub matchers: Vec<Matcher>,
}

impl RemoteRead {
    /// Downloads the data into `dir`, as one block for each window that has samples.
    pub(super) async fn fetch(&self, dir: &Path, print: PrintFn) -> Result<(), CommandError> {
        let Self { url, start, end, .. } = self;
        let server = ClusterConfig {
            min_time: None,
            max_time: None,
            label_value: String::new(),
            kind: Kind::Prometheus,
            url: url.clone(),
            tenant: None,
            timeout: HumanDuration::from_secs(READ_TIMEOUT.as_secs()),
            headers: [].into(),
            ca_file: None,
            identity_file: None,
        };
        let mut window = *start;
        while window < *end {
            let next = (window.div_euclid(WINDOW_MS) + 1).saturating_mul(WINDOW_MS).min(*end);
            let samples = self.fetch_window(&server, (window, next), dir).await?;
            let percent = (next - start) * 100 / (end - start);
            print(&format!("{url}: {samples} samples, {percent}% of the time range read"))?;
            window = next;
        }
        Ok(())
    }

    /// Downloads `[min_time, max_time)` into one block and returns its number of samples.
    async fn fetch_window(
        &self,
        server: &ClusterConfig,
        (min_time, max_time): (i64, i64),
        dir: &Path,
    ) -> Result<u64, CommandError> {
        let range = TimeRange::new(min_time.saturating_sub(1), max_time.saturating_sub(1));
        let request = varve_federation::fetch(server, &self.matchers, range);
        let series = tokio::time::timeout(READ_TIMEOUT, request).await.map_err(|_| {
            format!("failed to read from {}: timed out after {READ_TIMEOUT:?}", self.url)
        })??;
        let id = Ulid::from_bytes(random_bytes()).to_string();
        let meta = BlockMeta { ulid: id.clone(), min_time, max_time, ..BlockMeta::default() };
        block_in_place(|| write_block(&dir.join(id), series, meta))
    }
}

/// Writes a block and returns its number of samples. Writes nothing if there are no series.
fn write_block(
    dir: &Path,
    series: impl Iterator<Item = Result<Series, Error>>,
    meta: BlockMeta,
) -> Result<u64, CommandError> {
    let mut all = series.peekable();
    if all.peek().is_none() {
        return Ok(0);
    }
    std::fs::create_dir(dir).map_err(|e| format!("failed to create {}: {e}", dir.display()))?;
    let mut writer = BlockWriter::create(dir)?;
    for series in all {
        let series = series?;
        let encoded = chunks(&series.floats, &series.histograms, StartTimestamps::Kept);
        writer.push(&series.labels, &encoded.collect::<Result<Vec<Chunk>, _>>()?)?;
    }
    Ok(writer.finish(meta)?.stats.num_samples)
}
