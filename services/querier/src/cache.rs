//! The results cache. It stores the steps of range queries that were computed from blocks only.
//!
//! A dashboard repeats the same query with a slightly later range. The leading steps of the
//! previous result are reused if they would read the same blocks and no head has samples in their
//! range ([`ShippedDataKey`]). The remaining steps are evaluated. Entries never need to be
//! invalidated.

use std::collections::BTreeMap;
use std::sync::Arc;

use foyer::{Cache, CacheBuilder};
use varve_model::rollup::Resolutions;
use varve_model::{Column, Error, Series, TenantId, WINDOW_MS};
use varve_promql::engine::{Engine, Query};
use varve_promql::value::{QueryOutput, QueryValue};
use varve_query::{Session, ShippedDataKey};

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
}

impl ResultsCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(crate) fn new(engine: Engine, bytes: usize) -> Self {
        let weight = |key: &String, entry: &Entry| {
            size_of::<Entry>()
                + 2 * key.len()
                + entry.data_key.memory()
                + matrix_memory(&entry.series)
        };
        Self { engine, entries: CacheBuilder::new(bytes).with_weighter(weight).build() }
    }

    /// Returns the result of a range query whose steps are independent of each other. `evaluate` is
    /// called for the steps that are not cached.
    pub(crate) async fn get_or_evaluate<F: Future<Output = Result<QueryOutput, Error>>>(
        &self,
        (tenant, session): (&TenantId, &Arc<Session>),
        query: &Query,
        evaluate: impl FnOnce(Query) -> F,
    ) -> Result<QueryOutput, Error> {
        let key = key(tenant, query);
        let (first, next_ms) = match self.lookup(session, &key, query).await? {
            Some(hit) => hit,
            None => (Vec::new(), query.start_ms),
        };
        if next_ms > query.end_ms {
            let (warnings, infos, stats, plan) = Default::default();
            return Ok(QueryOutput {
                value: QueryValue::Matrix(first),
                warnings,
                infos,
                stats,
                plan,
            });
        }
        let mut output = evaluate(Query { start_ms: next_ms, ..query.clone() }).await?;
        let QueryValue::Matrix(series) = &mut output.value else { return Ok(output) };
        *series = join(first, std::mem::take(series));
        // Errors while caching are ignored, because the result is valid regardless.
        if output.warnings.is_empty()
            && output.infos.is_empty()
            && let Ok(Some(entry)) = self.extended_entry(session, (query, series), next_ms).await
        {
            self.entries.insert(key, entry);
        }
        Ok(output)
    }

    /// Returns the cached leading steps of a query, if any, and the timestamp of the first uncached
    /// step.
    async fn lookup(
        &self,
        session: &Arc<Session>,
        key: &str,
        query: &Query,
    ) -> Result<Option<(Vec<Series>, i64)>, Error> {
        let Some(entry) = self.entries.get(key) else { return Ok(None) };
        let Entry { query: cached_query, data_key, resolutions, series } = entry.value();
        if !(cached_query.start_ms..=cached_query.end_ms).contains(&query.start_ms)
            || session.shipped_data_key(&self.engine.selections(cached_query)).await?.as_ref()
                != Some(data_key)
        {
            return Ok(None);
        }
        let hit = until(query, cached_query.end_ms);
        let steps = hit.end_ms.abs_diff(hit.start_ms) / query.step_ms.unsigned_abs() + 1;
        session.reuse(steps, *resolutions);
        Ok(Some((steps_of(series, &hit), hit.end_ms.saturating_add(query.step_ms))))
    }

    /// Builds a cache entry from the steps of a result that were computed from blocks only. Returns
    /// `None` if the result cannot be cached, or if these steps end before `next_ms`.
    async fn extended_entry(
        &self,
        session: &Arc<Session>,
        (query, series): (&Query, &[Series]),
        next_ms: i64,
    ) -> Result<Option<Entry>, Error> {
        let coverage = session.coverage();
        let has_single_version = coverage.complete && coverage.repins == 0;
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
                return Ok(Some(Entry { query, data_key, resolutions, series }));
            }
        }
        Ok(None)
    }
}

/// Returns the cache key, which consists of the tenant and all query parameters. Instead of the
/// time range, the key contains only the alignment of the steps.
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
