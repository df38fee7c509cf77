//! Reads an import from a running server: Prometheus by remote read, or VictoriaMetrics by its
//! export API.

use std::collections::{BTreeSet, HashSet};
use std::time::Duration;

use serde_json::Value;
use varve_federation::ExternalLabels;
use varve_model::{
    DAY_MS, Labels, METRIC_NAME, MatchOp, Matcher, Series, TenantId, TimeRange, WINDOW_MS,
    with_causes,
};
use varve_relabel::{Rule, relabel};
use varve_tsdb::block::{BlockError, BlockMeta, BlockSeries, Compaction};
use varve_tsdb::{StartTimestamps, chunks};
use xxhash_rust::xxh3::xxh3_64;

use super::find::BlockDir;
use super::remote_write::{self, Entry};
use super::victoria::VictoriaMetrics;
use super::{ImportOptions, Plan, RemoteWriteChoice, SourceBlock};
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
    /// The name and the rules of each `remote_write` entry that applies, or the reason why the entries
    /// are unknown.
    relabeling: Result<Vec<(String, Vec<Rule>)>, String>,
    /// The client of the export API, or `None` for a server with remote read.
    victoria: Option<VictoriaMetrics>,
}

impl Server {
    /// Detects the API of a server. The periods that an earlier import with the same `run_id` has
    /// committed are not read again.
    ///
    /// # Errors
    /// Fails if the server is unreachable or rejects the credentials, or if the time range is too long.
    pub async fn connect(
        endpoint: Endpoint,
        options: &ImportOptions,
        run_id: String,
    ) -> Result<Self> {
        let (range, selectors) = (options.range, options.selectors.clone());
        if range.end.saturating_sub(range.start) > MAX_RANGE_MS {
            return Err(failure(&endpoint, "--start and --end must be at most 60 years apart"));
        }
        let victoria = VictoriaMetrics::detect(&endpoint).await?;
        let yaml = match victoria {
            Some(_) => Ok(String::new()),
            None => status(&endpoint, "config", "yaml").await,
        };
        let external = yaml.as_deref().ok().and_then(|yaml| ExternalLabels::from_config(yaml).ok());
        let relabeling = relabeling(&endpoint, yaml, options).await;
        let external_labels = external.map(|external| {
            // The rules can change the external labels.
            let up = external.labels().builder().set(METRIC_NAME, "up").build();
            let sent = relabeling.iter().flatten().find_map(|(_, rules)| relabel(&up, rules));
            sent.unwrap_or(up).filter(|name| name != METRIC_NAME)
        });
        Ok(Self { endpoint, range, selectors, run_id, external_labels, relabeling, victoria })
    }

    /// Adds the `remote_write` entries that apply to `plan`, or refuses it if they are unknown.
    pub(super) fn describe_relabeling(&self, plan: &mut Plan) {
        let entries = match &self.relabeling {
            Ok(entries) => entries,
            Err(reason) => return plan.refuse(reason.clone()),
        };
        plan.notes.extend(entries.iter().map(|(name, rules)| {
            format!(
                "applying {} write_relabel_configs of the remote_write entry {name}",
                rules.len()
            )
        }));
    }

    /// Fails if the server has selected series that Varve cannot store.
    pub(super) async fn check_names(&self) -> Result<()> {
        let Some(victoria) = &self.victoria else { return Ok(()) };
        for matchers in &self.selectors {
            victoria.check_names(&self.endpoint, matchers, self.range).await?;
        }
        Ok(())
    }

    /// Returns the label sets with which the server sends a series.
    fn as_sent(&self, labels: &Labels) -> BTreeSet<Labels> {
        match self.relabeling.as_deref() {
            Ok([]) | Err(_) => BTreeSet::from([labels.clone()]),
            Ok(entries) => {
                let sent = entries.iter().filter_map(|(_, rules)| relabel(labels, rules));
                // Varve refuses a write of a series without a name.
                sent.filter(|labels| !labels.metric_name().is_empty()).collect()
            }
        }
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

    /// Passes the series with samples in `range` to `visit`, with the labels that the server sends.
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
                let mut sent = self.as_sent(&series.labels);
                let Some(labels) = sent.pop_last() else { return Ok(()) };
                let BlockSeries { chunks, .. } = encode(series)?;
                for labels in sent {
                    visit(BlockSeries { labels, chunks: chunks.clone(), deleted: Vec::new() })?;
                }
                visit(BlockSeries { labels, chunks, deleted: Vec::new() })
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

    /// Returns notes about the data that has been read.
    pub(super) fn notes(&self) -> Vec<String> {
        self.victoria.iter().filter_map(VictoriaMetrics::note).collect()
    }
}

/// Returns a field of the route `status/{route}`, or the cause of the failure. A proxy may not forward
/// the request.
async fn status(endpoint: &Endpoint, route: &str, field: &str) -> Result<String, String> {
    let request = endpoint.client.get(endpoint.api(&format!("status/{route}")));
    let response = request.timeout(CONFIG_TIMEOUT).send().await;
    let response = response.map_err(|error| with_causes(&error.without_url()))?;
    let status = response.status();
    let body: Value = response.json().await.unwrap_or_default();
    let text = body["data"][field].as_str().map(str::to_owned);
    text.ok_or_else(|| format!("the server returned {status}"))
}

/// Returns the name and the rules of each `remote_write` entry in `yaml` that applies.
async fn relabeling(
    endpoint: &Endpoint,
    yaml: Result<String, String>,
    options: &ImportOptions,
) -> Result<Vec<(String, Vec<Rule>)>, String> {
    if matches!(options.remote_write, RemoteWriteChoice::Ignored) {
        return Ok(Vec::new());
    }
    let yaml = match yaml {
        Ok(yaml) => yaml,
        // Varve and Mimir report their name, and do not send samples.
        Err(_) if status(endpoint, "buildinfo", "application").await.is_ok() => {
            return Ok(Vec::new());
        }
        Err(cause) => {
            return Err(format!(
                "failed to read the remote_write entries from /api/v1/status/config: {cause}. The \
                 import could add series that the server does not send. Allow that request, or pass \
                 --ignore-remote-write"
            ));
        }
    };
    let tenant = options.destination_tenant.as_ref().or(options.tenant.as_ref());
    let tenant = tenant.cloned().unwrap_or_else(TenantId::anonymous);
    let target = (&tenant, options.tenant_header.as_str());
    let entries = remote_write::select(&yaml, &options.remote_write, target).await?;
    entries.iter().map(|entry: &Entry| Ok((entry.label(), entry.rules()?))).collect()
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
