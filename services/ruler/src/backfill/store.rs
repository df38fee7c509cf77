//! Stores buffered results as one block, without the samples that are refused or already stored.

use std::collections::BTreeMap;
use std::path::Path;

use futures::TryStreamExt;
use tempfile::TempDir;
use tokio::task::block_in_place;
use varve_block::{BlockSpec, BlockWriter, FinishedBlock, block_order};
use varve_bucket::catalog::Cause;
use varve_bucket::{Change, Snapshot};
use varve_model::{Error, ErrorKind, LabelMap, Labels, Matcher, Series, TimeRange};
use varve_promql::value::Value;
use varve_service::{SamplesQuery, WriteLimits, builtin_querier};

use super::buffer::{Buffer, BufferedSeries};
use super::run::Run;

/// The time up to which raw samples are no longer kept.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Retention {
    /// The time in milliseconds since the epoch, or `i64::MIN` if all samples are kept.
    pub(super) expired_ms: i64,
    /// The setting that determines the time.
    pub(super) setting: &'static str,
}

impl Retention {
    /// Returns the retention of a series, or without `labels` the longest retention of any series.
    pub(super) fn new(
        limits: &dyn WriteLimits,
        labels: Option<&Labels>,
        catalog: &Snapshot,
        now: i64,
    ) -> Self {
        // Queries ignore raw samples up to the horizon, even after the limit has been raised.
        let horizon = Self { expired_ms: catalog.raw_horizon(), setting: "raw_retention" };
        limits.raw_sample_retention(labels).map_or(horizon, |limit| {
            let expired_ms = now.saturating_sub_unsigned(limit.value);
            horizon.max(Self { expired_ms, setting: limit.setting })
        })
    }
}

impl Run<'_> {
    /// Stores the results in `buffer` and counts them in the report. They are durable on return.
    pub(super) async fn store(&mut self, mut buffer: Buffer) -> Result<(), Error> {
        if buffer.series.is_empty() {
            return Ok(());
        }
        let backfiller = &self.ruler.deps.backfiller;
        let base = backfiller.catalog.refresh(self.tenant).await?;
        buffer.series =
            block_in_place(|| self.apply_limits(std::mem::take(&mut buffer.series), &base));
        let count = |buffer: &Buffer| -> u64 {
            buffer.series.values().map(|series| series.sample_count() as u64).sum()
        };
        let accepted = count(&buffer);
        buffer.series.values_mut().for_each(BufferedSeries::deduplicate);
        self.remove_stored(&mut buffer.series).await?;
        let new = count(&buffer);
        self.report.totals.progress.existing_samples += accepted - new;

        let Some(span) = span(&buffer.series) else { return Ok(()) };
        let spec = backfiller.catalog.new_block_spec(&base, span);
        let (_dir, block) = block_in_place(|| write_block(&backfiller.scratch_dir, spec, buffer))?;
        let entry = backfiller.catalog.upload_block(self.tenant, block).await?;
        self.ruler.shared.tenants.deleted.check_write(self.tenant)?;
        let change = Change::replace(Cause::Import, vec![entry], []);
        backfiller.catalog.commit(self.tenant, change).await?;
        self.report.totals.progress.stored_samples += new;
        Ok(())
    }

    /// Returns the samples that the tenant's limits accept, by the labels to store them with.
    fn apply_limits(
        &mut self,
        all: LabelMap<BufferedSeries>,
        catalog: &Snapshot,
    ) -> LabelMap<BufferedSeries> {
        let (limits, now) = (&*self.limits, self.ruler.shared.clock.now_ms());
        let mut accepted = LabelMap::<BufferedSeries>::default();
        for (labels, mut series) in all {
            let labels = match limits.stored_labels(&labels) {
                Ok(labels) => labels,
                Err(setting) => {
                    self.report.add_refused(setting, series.sample_count());
                    continue;
                }
            };
            let retention = Retention::new(limits, Some(&labels), catalog, now);
            series.points.retain(|(time, value)| {
                let refusal = match value {
                    _ if *time <= retention.expired_ms => Some(retention.setting),
                    Some(Value::Histogram(histogram)) => limits.check_histogram(histogram).err(),
                    _ => None,
                };
                let samples = usize::from(value.is_some());
                refusal.inspect(|setting| self.report.add_refused(setting, samples)).is_none()
            });
            let empty = BufferedSeries { interval: series.interval, points: Vec::new() };
            accepted.entry(labels).or_insert(empty).points.append(&mut series.points);
        }
        accepted
    }

    /// Removes the points for which the ingesters or the bucket already have a result.
    async fn remove_stored(&self, series: &mut LabelMap<BufferedSeries>) -> Result<(), Error> {
        let Some(span) = span(series) else { return Ok(()) };
        let margin = series.values().map(|series| series.interval).max().unwrap_or(0);
        let range = TimeRange::new(span.start - margin, span.end + margin);
        let query = SamplesQuery::any_of(selectors(series), range).allowing_partial();
        let querier = builtin_querier(&self.ruler.shared.storage.querier);
        let mut batches = querier.read(self.tenant.clone(), query).await?.batches;
        while let Some(batch) = batches.try_next().await? {
            for stored in &batch.series {
                if let Some(new) = series.get_mut(&stored.labels) {
                    new.remove_stored(stored);
                }
            }
            tokio::task::consume_budget().await;
        }
        Ok(())
    }
}

/// Returns the range from the first to the last point of deduplicated series, if they have a point.
fn span(series: &LabelMap<BufferedSeries>) -> Option<TimeRange> {
    let first = series.values().filter_map(|series| Some(series.points.first()?.0)).min()?;
    let last = series.values().filter_map(|series| Some(series.points.last()?.0)).max()?;
    Some(TimeRange::between(first, last))
}

/// Returns one selector per metric, with the labels that all of its series have in common.
fn selectors(series: &LabelMap<BufferedSeries>) -> Vec<Vec<Matcher>> {
    let mut common: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for labels in series.keys() {
        let pairs = common.entry(labels.metric_name()).or_insert_with(|| labels.iter().collect());
        pairs.retain(|(name, value)| labels.get(name) == *value);
    }
    let selector = |pairs: Vec<_>| pairs.into_iter().map(|(n, v)| Matcher::equal(n, v)).collect();
    common.into_values().map(selector).collect()
}

/// Writes a block in a new directory below `scratch_dir`. Blocks the calling thread.
fn write_block(
    scratch_dir: &Path,
    spec: BlockSpec,
    buffer: Buffer,
) -> Result<(TempDir, FinishedBlock), Error> {
    let dir = std::fs::create_dir_all(scratch_dir).and_then(|()| TempDir::new_in(scratch_dir));
    let dir = dir.map_err(|error| {
        let message = format!("failed to create a directory in {}: {error}", scratch_dir.display());
        Error::new(ErrorKind::Internal, message)
    })?;
    let mut writer = BlockWriter::create(dir.path(), spec)?;
    let mut sorted: Vec<_> = buffer.series.into_iter().collect();
    sorted.sort_by(|(a, _), (b, _)| block_order(a, b));
    for (labels, series) in sorted {
        let Series { floats, histograms, .. } = series.into_series();
        writer.push(&labels, floats, histograms, &[])?;
    }
    buffer.metadata.iter().for_each(|(metric, metadata)| writer.metadata(metric, metadata));
    Ok((dir, writer.finish()?))
}
