//! The results cache. It stores the steps of range queries that were computed from blocks only.
//!
//! A dashboard repeats the same query with a slightly later range. The leading steps of the
//! previous result are reused if they would read the same blocks and no head has samples in their
//! range ([`ShippedDataKey`]). The remaining steps are evaluated. Entries never need to be
//! invalidated.
//!
//! Cached steps count toward the query's read limits. An entry records the reads that its steps
//! needed. If the cached and the remaining steps together may exceed a limit, the whole query is
//! evaluated, and the engine decides.

use std::collections::BTreeMap;
use std::sync::Arc;

use foyer::{Cache, CacheBuilder};
use varve_model::rollup::Resolutions;
use varve_model::{Column, Error, Series, TenantId, WINDOW_MS};
use varve_promql::engine::{Engine, Query};
use varve_promql::value::{QueryOutput, QueryStats, QueryValue};
use varve_query::{Session, ShippedDataKey};

use crate::limits::exceeds;
use crate::result_memory::matrix_memory;

/// The divisor that limits the size of one entry to a fraction of the cache's capacity.
const MAX_ENTRY_DIVISOR: usize = 16;

/// The results cache of a process.
pub(crate) struct ResultsCache {
    engine: Engine,
    entries: Cache<String, Entry>,
}

/// A contiguous range of steps from a result that had no annotations.
struct Entry {
    /// The query, narrowed to the cached steps.
    query: Query,
    data_key: ShippedDataKey,
    resolutions: Resolutions,
    series: Vec<Series>,
    reads: Reads,
}

/// The leading steps of a query that were found in the cache.
struct Hit {
    series: Vec<Series>,
    reads: Reads,
    resolutions: Resolutions,
    /// The timestamp of the first uncached step.
    next_ms: i64,
}

/// The data that was read to compute a contiguous range of steps.
#[derive(Default)]
struct Reads {
    /// An upper bound on the number of series, summed over all selectors.
    series: u64,
    /// The number of samples for each step.
    samples: Vec<u64>,
}

impl Reads {
    /// Appends the reads of the following steps.
    fn then(mut self, stats: &QueryStats) -> Self {
        self.series = self.series.saturating_add(stats.series);
        self.samples.extend(&stats.samples_read_per_step);
        self
    }

    /// Returns the reads of `count` steps, starting at the step with index `first`.
    fn slice(&self, first: usize, count: usize) -> Self {
        let samples = self.samples.iter().skip(first).take(count).copied().collect();
        Self { series: self.series, samples }
    }
}

impl ResultsCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(crate) fn new(engine: Engine, bytes: usize) -> Self {
        let weight = |key: &String, entry: &Entry| {
            size_of::<Entry>()
                + 2 * key.len()
                + entry.data_key.memory()
                + matrix_memory(&entry.series)
                + size_of_val(&*entry.reads.samples)
        };
        Self { engine, entries: CacheBuilder::new(bytes).with_weighter(weight).build() }
    }

    /// Returns the memory used by the cached results, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.entries.usage()
    }

    /// Removes the results of a tenant.
    pub(crate) async fn wipe(&self, tenant: &TenantId) {
        let prefix = format!("{tenant} ");
        self.entries.flush_if(move |key, _| key.starts_with(&prefix)).await;
    }

    /// Returns the result of a range query whose steps are independent of each other. `evaluate` is
    /// called for the steps that are not cached.
    pub(crate) async fn get_or_evaluate<F: Future<Output = Result<QueryOutput, Error>>>(
        &self,
        (tenant, session): (&TenantId, &Arc<Session>),
        query: &Query,
        evaluate: impl Fn(Query) -> F,
    ) -> Result<QueryOutput, Error> {
        if self.engine.may_return_duplicates(query) {
            return evaluate(query.clone()).await;
        }
        let key = key(tenant, query);
        let mut resumed = None;
        if let Some(Hit { series, reads, resolutions, next_ms }) =
            self.lookup(session, &key, query).await?
        {
            let steps = reads.samples.len() as u64;
            if next_ms > query.end_ms {
                // The entry has the same limits as the query, and contains all of its steps.
                session.reuse(steps, resolutions);
                let (warnings, infos, stats, plan) = Default::default();
                let value = QueryValue::Matrix(series);
                return Ok(QueryOutput { value, warnings, infos, stats, plan });
            }
            let mut output = evaluate(Query { start_ms: next_ms, ..query.clone() }).await?;
            if let Some(reads) =
                self.within_limits(session, query, reads.then(&output.stats)).await?
                && let QueryValue::Matrix(rest) = &mut output.value
            {
                session.reuse(steps, resolutions);
                *rest = join(series, std::mem::take(rest));
                resumed = Some((output, reads, next_ms));
            }
        }
        let (output, reads, next_ms) = match resumed {
            Some(resumed) => resumed,
            None => {
                let output = evaluate(query.clone()).await?;
                let reads = Reads::default().then(&output.stats);
                (output, reads, query.start_ms)
            }
        };
        let QueryValue::Matrix(series) = &output.value else { return Ok(output) };
        // Errors while caching are ignored, because the result is valid regardless.
        if output.warnings.is_empty()
            && output.infos.is_empty()
            && let Ok(Some(entry)) =
                self.extended_entry(session, (query, series, &reads), next_ms).await
        {
            self.entries.insert(key, entry);
        }
        Ok(output)
    }

    /// Returns the combined reads of cached and evaluated steps, or `None` if they may exceed the
    /// limits of `query`.
    async fn within_limits(
        &self,
        session: &Arc<Session>,
        query: &Query,
        mut reads: Reads,
    ) -> Result<Option<Reads>, Error> {
        if exceeds(reads.samples.iter().sum(), query.limits.samples) {
            return Ok(None);
        }
        if exceeds(reads.series, query.limits.series) {
            if self.engine.converts_histograms(query) {
                return Ok(None);
            }
            // Most series were counted for both ranges, so count the distinct series in the indexes.
            let estimate = self.engine.estimate(query, session.source()).await?;
            if estimate.incomplete || exceeds(estimate.series, query.limits.series) {
                return Ok(None);
            }
            reads.series = estimate.series;
        }
        Ok(Some(reads))
    }

    /// Returns the cached leading steps of a query, if any.
    async fn lookup(
        &self,
        session: &Arc<Session>,
        key: &str,
        query: &Query,
    ) -> Result<Option<Hit>, Error> {
        let Some(entry) = self.entries.get(key) else { return Ok(None) };
        let Entry { query: cached_query, data_key, resolutions, series, reads } = entry.value();
        if !(cached_query.start_ms..=cached_query.end_ms).contains(&query.start_ms)
            || session.shipped_data_key(&self.engine.selections(cached_query)).await?.as_ref()
                != Some(data_key)
        {
            return Ok(None);
        }
        let hit = until(query, cached_query.end_ms);
        let first = steps_until(cached_query, hit.start_ms) - 1;
        Ok(Some(Hit {
            series: steps_of(series, &hit),
            reads: reads.slice(first, steps_until(&hit, hit.end_ms)),
            resolutions: *resolutions,
            next_ms: hit.end_ms.saturating_add(query.step_ms),
        }))
    }

    /// Builds a cache entry from the steps of a result that were computed from blocks only. Returns
    /// `None` if the result cannot be cached, or if these steps end before `next_ms`.
    async fn extended_entry(
        &self,
        session: &Arc<Session>,
        (query, series, reads): (&Query, &[Series], &Reads),
        next_ms: i64,
    ) -> Result<Option<Entry>, Error> {
        let coverage = session.coverage();
        let has_single_version = coverage.is_complete() && coverage.repins == 0;
        if !has_single_version
            || coverage.blocks == 0
            || matrix_memory(series) > self.entries.capacity() / MAX_ENTRY_DIVISOR
        {
            return Ok(None);
        }
        let Some(shipped) = session.shipped_until().await? else { return Ok(None) };
        // Also try ending one window earlier, because some partitions may not have shipped the last
        // window yet.
        for end in
            [shipped, shipped.saturating_sub(WINDOW_MS)].into_iter().filter(|end| *end >= next_ms)
        {
            let query = until(query, end);
            if let Some(data_key) =
                session.shipped_data_key(&self.engine.selections(&query)).await?
            {
                let (series, resolutions) = (steps_of(series, &query), coverage.resolutions);
                let reads = reads.slice(0, steps_until(&query, query.end_ms));
                return Ok(Some(Entry { query, data_key, resolutions, series, reads }));
            }
        }
        Ok(None)
    }
}

/// Returns the cache key, which consists of the tenant and all query parameters and limits.
/// Instead of the time range, the key contains only the alignment of the steps.
fn key(tenant: &TenantId, query: &Query) -> String {
    let phase = query.start_ms.rem_euclid(query.step_ms);
    format!("{tenant} {:?}", Query { start_ms: phase, end_ms: phase, ..query.clone() })
}

/// Returns the query truncated to its last step at or before `end_ms`, which must not precede its
/// start.
fn until(query: &Query, end_ms: i64) -> Query {
    let end_ms = end_ms.min(query.end_ms);
    let beyond = end_ms.abs_diff(query.start_ms) % query.step_ms.unsigned_abs();
    Query { end_ms: end_ms.saturating_sub_unsigned(beyond), ..query.clone() }
}

/// Returns the number of steps of a query at or before `end_ms`, which must not precede its start.
fn steps_until(query: &Query, end_ms: i64) -> usize {
    (end_ms.abs_diff(query.start_ms) / query.step_ms.unsigned_abs()) as usize + 1
}

/// Returns the part of a result that is in the range of `query`.
fn steps_of(series: &[Series], query: &Query) -> Vec<Series> {
    fn copy<C: Column>(all: &C, query: &Query) -> C {
        let (times, mut subset) = (all.times(), C::default());
        let first = times.partition_point(|t| *t < query.start_ms);
        subset.append(all, first..times.partition_point(|t| *t <= query.end_ms));
        subset
    }
    let narrow = |one: &Series| Series {
        labels: one.labels.clone(),
        floats: copy(&one.floats, query),
        histograms: copy(&one.histograms, query),
    };
    series.iter().map(narrow).filter(|one| one.floats.len() + one.histograms.len() > 0).collect()
}

/// Concatenates two results for adjacent ranges, sorted by labels.
fn join(first: Vec<Series>, rest: Vec<Series>) -> Vec<Series> {
    if first.is_empty() {
        return rest;
    }
    let mut all: BTreeMap<_, _> = rest.into_iter().map(|one| (one.labels.clone(), one)).collect();
    for mut one in first {
        if let Some(Series { floats, histograms, .. }) = all.remove(&one.labels) {
            (one.floats, one.histograms) =
                (one.floats.merge(floats), one.histograms.merge(histograms));
        }
        all.insert(one.labels.clone(), one);
    }
    all.into_values().collect()
}
