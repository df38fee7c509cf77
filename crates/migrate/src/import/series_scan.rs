//! Searches the source blocks for series that would lose a label value or expire.
//!
//! The search reads only the blocks that can have such series, and ends at the first example.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use varve_model::rollup::Resolution;
use varve_model::shell::quote;
use varve_model::{DAY_MS, Labels, Matcher, TenantId};
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock, spawn_blocking};

use super::{Consequence, Import, Job, Plan, SourceBlock};
use crate::endpoint::selector;
use crate::error::Result;
use crate::table::utc;

/// A consequence that is reported once: for a tenant, or for a group of its jobs.
type Search<'a> = (Consequence, &'a TenantId, Option<usize>);

impl Import {
    /// Adds the refusals for the series of `jobs` to `plan`.
    pub(super) async fn scan_series(self: &Arc<Self>, jobs: &[Job], plan: &mut Plan) -> Result<()> {
        let (now, ended) = (SystemClock.now_ms(), &RefCell::new(BTreeSet::<Search<'_>>::new()));
        let blocks = jobs.iter().flat_map(|job| job.blocks.iter().map(move |block| (job, block)));
        let searches = blocks.flat_map(|(job, block)| {
            let first = job.range.start.max(self.options.range.start).max(block.range().start);
            let age = now.saturating_sub(first.saturating_add(1));
            let may_expire = job.retentions.iter().any(|r| r.periods_within(age).next().is_some());
            [
                may_expire.then_some((Consequence::ExpiredSamples, &job.tenant, None)),
                job.relabeling
                    .overriding(&block.meta)
                    .next()
                    .map(|_| (Consequence::ReplacedLabels, &job.tenant, Some(job.group))),
            ]
            .into_iter()
            .flatten()
            .filter(|(consequence, ..)| !self.options.accepted.contains(consequence))
            .map(move |search| (search, job, block, age))
        });
        let results = stream::iter(searches).map(|(search, job, block, age)| async move {
            if ended.borrow().contains(&search) {
                return Ok(None);
            }
            let (import, job, block, kind) =
                (Arc::clone(self), job.clone(), block.clone(), search.0);
            let reason = spawn_blocking(move || {
                import.find_series(&job, &block, |labels| match kind {
                    Consequence::ExpiredSamples => import.expiry(&job, &block, labels, (age, now)),
                    _ => import.replaced_label(&job, &block, labels),
                })
            });
            let reason = reason.await??.filter(|_| ended.borrow_mut().insert(search));
            Result::<_>::Ok(reason.map(|reason| (kind, reason)))
        });
        let mut results = results.buffered(self.options.jobs.max(1));
        while let Some(result) = results.try_next().await? {
            if let Some((consequence, reason)) = result {
                plan.object(consequence, reason);
            }
        }
        Ok(())
    }

    /// Returns the first result of `check` for the series of `block`. Blocks the calling thread.
    fn find_series(
        &self,
        job: &Job,
        block: &SourceBlock,
        check: impl Fn(&Labels) -> Option<String>,
    ) -> Result<Option<String>> {
        let mut reason = None;
        self.source.label_sets(block, job.range, &mut |labels| {
            reason = check(labels);
            reason.is_none()
        })?;
        Ok(reason)
    }

    fn expiry(
        &self,
        job: &Job,
        block: &SourceBlock,
        labels: &Labels,
        (age, now): (i64, i64),
    ) -> Option<String> {
        let (labels, _) = self.imported_labels(job, block, labels)?;
        let is_raw = job.resolution == Resolution::Raw;
        let expiries = job.retentions.iter().filter_map(|r| r.expiry(&labels, age, is_raw));
        let (period, limit) = expiries.min()?;
        // The margin keeps the suggestion valid while the import runs.
        let start = now - period + (period / 10).min(DAY_MS);
        Some(format!(
            "tenant {} keeps series such as {labels} for {}, so the compactor would delete imported \
             samples from {} on. Raise the limit {limit} first, or omit the period with --start {}",
            job.tenant,
            HumanDuration(std::time::Duration::from_millis(period.unsigned_abs())),
            utc(now.saturating_sub(age)),
            utc(start)
        ))
    }

    fn replaced_label(&self, job: &Job, block: &SourceBlock, labels: &Labels) -> Option<String> {
        let mut external = job.relabeling.overriding(&block.meta);
        let (name, value) =
            external.find(|(name, value)| !["", value].contains(&labels.get(name)))?;
        self.imported_labels(job, block, labels)?;
        Some(format!(
            "the external label {} would replace the label of series such as {labels}, \
             and merge the series that differ only in {name}. To keep their labels, as remote write \
             does, import these blocks separately with --select {} --external-label {}={}",
            Matcher::equal(name, value),
            quote(&selector([Matcher::equal(name, value)])),
            quote(name),
            quote(value)
        ))
    }
}
