//! The results cache. It stores the steps of range queries that were computed from blocks only.
//!
//! A dashboard repeats the same query with a slightly later range. A step of the previous result is
//! reused if it would read the same blocks and no head has samples for it ([`DataState`]). The
//! other steps are evaluated. Each request validates its steps, so writes never update the cache.
//!
//! Cached steps count toward the query's read limits. If the cached and the evaluated steps together
//! may exceed a limit, the whole query is evaluated, and the engine decides.

mod assembly;
mod corrections;
mod entry;
mod grid;
mod metrics;
mod segment;

use std::iter;
use std::sync::Arc;

use foyer::{Cache, CacheBuilder};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::concatenation::Concatenation;
use varve_promql::engine::{Engine, Query};
use varve_promql::source::Reservation;
use varve_promql::value::{QueryOutput, QueryStats, QueryValue, matrix_memory};
use varve_query::{DataState, Session, ShippedDataKey};
use varve_runtime::Opaque;

use self::assembly::Assembly;
use self::entry::Entry;
use self::grid::Grid;
pub(crate) use self::metrics::CacheMetrics;
use self::segment::Segment;
use crate::limits::exceeds;

/// The divisor that limits the size of one entry to a fraction of the cache's capacity.
const MAX_ENTRY_DIVISOR: usize = 16;

/// The use that a query makes of its cached result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryUsage {
    /// Only the steps that the entry lacks are evaluated.
    Resume,
    /// All steps are evaluated, and replace the entry.
    Replace,
}

/// The results cache of a process.
pub(crate) struct ResultsCache {
    engine: Engine,
    entries: Opaque<Cache<String, Entry>>,
    metrics: CacheMetrics,
}

impl ResultsCache {
    /// Creates a cache with a capacity of `bytes`.
    pub(crate) fn new(engine: Engine, bytes: usize, metrics: CacheMetrics) -> Self {
        let weight = |key: &String, entry: &Entry| key.len() + entry.memory();
        let entries = Opaque::new(CacheBuilder::new(bytes).with_weighter(weight).build());
        Self { engine, entries, metrics }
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

    /// Returns the result of a query. `evaluate` is called for the steps that are not
    /// cached, possibly several times, or once for all steps if the entry must be replaced.
    ///
    /// If steps come from the cache, the statistics are upper bounds that include these steps.
    pub(crate) async fn get_or_evaluate<F: Future<Output = Result<QueryOutput, Error>>>(
        &self,
        (tenant, session): (&TenantId, &Arc<Session>),
        (query, usage): (&Query, EntryUsage),
        evaluate: impl Fn(Query) -> F,
    ) -> Result<QueryOutput, Error> {
        let Some(steps) = grid::steps_of(query) else { return evaluate(query.clone()).await };
        let key = key(tenant, query);
        if usage == EntryUsage::Resume
            && let Some(entry) = self.entries.get(&key)
            && let Some(grid) = Grid::of(&self.engine, query)
        {
            match self.resume(session, &grid, (&key, entry.value()), &evaluate).await {
                Ok(Some(output)) => return Ok(output),
                // The evaluation continues without the catalog.
                Err(error) if session.tolerates(&error) => {}
                // The whole query may fail with a different error, or need less memory.
                Err(error) if !error.kind.is_execution() && error.kind != ErrorKind::CostLimit => {
                    return Err(error);
                }
                Ok(None) | Err(_) => {}
            }
        }
        let output = evaluate(query.clone()).await?;
        self.metrics.record(grid::count(steps, query.step_ms) as u64, 0);
        let coverage = session.coverage();
        if coverage.blocks > 0
            && let Some(grid) = Grid::of(&self.engine, query)
            && let Some(state) = self.state_for_storing(session, &grid, &output, None).await
        {
            let segment = Segment::new(&grid, steps, &output, coverage.resolutions);
            self.store(session, (&key, &grid), state, &output, &[&segment]);
        }
        Ok(output)
    }

    /// Returns the result of a query that has an entry, or `None` if the query must be evaluated as
    /// a whole. Updates the entry if the steps or the blocks have changed.
    async fn resume<F: Future<Output = Result<QueryOutput, Error>>>(
        &self,
        session: &Arc<Session>,
        grid: &Grid<'_>,
        (key, entry): (&str, &Entry),
        evaluate: &impl Fn(Query) -> F,
    ) -> Result<Option<QueryOutput>, Error> {
        let state = session.data_state(&grid.selections, Some(&entry.data_key)).await?;
        let shipped = grid.unaffected_by(&state.unshipped);
        let valid = shipped.intersection(&grid.unaffected_by(iter::repeat(&state.changed)));
        let mut assembly = Assembly::new(session, grid, entry, &valid)?;
        if assembly.cached.is_empty() || !assembly.complete(evaluate).await? {
            return Ok(None);
        }
        let Some(stats) = self.within_limits(session, grid.query, assembly.stats()).await? else {
            return Ok(None);
        };
        let output = assembly.output(stats)?;
        let count = |steps| grid::count(steps, grid.query.step_ms) as u64;
        let cached: u64 = assembly.cached.iter().map(|segment| count(segment.steps)).sum();
        self.metrics.record(count(grid.steps), cached);
        if cached > 0 {
            session.reuse(cached, segment::resolutions(&assembly.cached));
        }

        let has_new_steps = assembly.evaluated().any(|segment| shipped.overlaps(segment.steps));
        let state = match has_new_steps {
            // The evaluations may have read samples that arrived after the first validation.
            true => self.state_for_storing(session, grid, &output, Some(&state.key)).await,
            false => Some(state).filter(|state| !Arc::ptr_eq(&state.key, &entry.data_key)),
        };
        if let Some(state) = state {
            self.store(session, (key, grid), state, &output, &assembly.segments());
        }
        Ok(Some(output))
    }

    /// Returns the statistics of a query, or `None` if they may exceed its limits.
    async fn within_limits(
        &self,
        session: &Arc<Session>,
        query: &Query,
        mut stats: QueryStats,
    ) -> Result<Option<QueryStats>, Error> {
        if exceeds(stats.samples_read, query.limits.samples) {
            return Ok(None);
        }
        if exceeds(stats.series, query.limits.series) {
            if self.engine.converts_histograms(query) {
                return Ok(None);
            }
            // Most series were counted for each segment, so count the distinct series in the indexes.
            let estimate = self.engine.estimate(query, session.source()).await?;
            if estimate.incomplete || exceeds(estimate.series, query.limits.series) {
                return Ok(None);
            }
            stats.series = estimate.series;
        }
        Ok(Some(stats))
    }

    /// Returns whether a result is complete, comes from a single catalog version, and fits into an
    /// entry.
    fn can_store(&self, session: &Session, output: &QueryOutput) -> bool {
        let (coverage, limit) = (session.coverage(), self.entries.capacity() / MAX_ENTRY_DIVISOR);
        coverage.omissions.is_complete()
            && coverage.repins == 0
            && matches!(&output.value, QueryValue::Matrix(series) if matrix_memory(series) <= limit)
    }

    /// Returns the current state of the data, unless the result cannot be stored. Errors are ignored,
    /// because the result is valid regardless.
    async fn state_for_storing(
        &self,
        session: &Arc<Session>,
        grid: &Grid<'_>,
        output: &QueryOutput,
        previous: Option<&Arc<ShippedDataKey>>,
    ) -> Option<DataState> {
        self.can_store(session, output).then_some(())?;
        session.data_state(&grid.selections, previous).await.ok()
    }

    /// Stores the steps of a result that were computed from blocks only. `state` must have been read
    /// after the evaluation of these steps.
    fn store(
        &self,
        session: &Session,
        (key, grid): (&str, &Grid<'_>),
        state: DataState,
        output: &QueryOutput,
        segments: &[&Segment],
    ) {
        let steps = grid.unaffected_by(&state.unshipped);
        // Reading `state` may have pinned a newer catalog version.
        if !steps.is_empty()
            && self.can_store(session, output)
            && let QueryValue::Matrix(series) = &output.value
            && let Ok(_reserved) = Reservation::new(&(session.budget() as _), matrix_memory(series))
        {
            let entry = Entry {
                data_key: state.key,
                segments: segment::within(grid, segments.iter().copied(), &steps),
                series: Concatenation::of_steps(
                    steps.as_slice().iter().map(|one| (*one, &**series)),
                ),
                series_read: output.stats.series,
            };
            self.entries.insert(key.to_owned(), entry);
        }
    }
}

/// Returns the cache key, which consists of the tenant and all query parameters and limits.
/// Instead of the time range, the key contains only the alignment of the steps.
fn key(tenant: &TenantId, query: &Query) -> String {
    let phase = query.start_ms.rem_euclid(query.step_ms);
    format!("{tenant} {:?}", Query { start_ms: phase, end_ms: phase, ..query.clone() })
}
