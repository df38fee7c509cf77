//! Implements the engine's [`SeriesSource`] for a session. Overlapping selectors in a query share one
//! read, and the series of later selectors are prefetched while earlier ones are evaluated.

mod overlap_read;
mod pending_read;
mod probe;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::{Mutex, MutexGuard};
use varve_model::{Error, ErrorKind};
use varve_promql::source::{
    Estimate, MemoryBudget, SelectRequest, Selection, SeriesBatch, SeriesSource,
};
use varve_runtime::trace;

pub(crate) use self::overlap_read::{OverlapRead, ReadResult};
use self::pending_read::PendingRead;
use self::probe::Probes;
pub(crate) use self::probe::SERIES_BYTES;
use crate::Session;
use crate::budget::Cap;
use crate::select::Account;
use crate::select_result::ReadOptions;
use crate::shared_reads::SharedRead;

/// Divisor applied to the query's memory limit to get the memory limit of a prefetch. A prefetch
/// that needs more memory is aborted, and the read is repeated when its result is needed.
const PREFETCH_BUDGET_DIVISOR: u64 = 16;

impl Session {
    /// Returns the session as a series source for the engine.
    pub fn source(self: &Arc<Self>) -> Arc<dyn SeriesSource> {
        self.source_for(Vec::new())
    }

    /// Returns a series source for several queries that will make the given selects. Selects of the
    /// same series share one read, even across queries.
    pub fn source_for(self: &Arc<Self>, selections: Vec<Selection>) -> Arc<SessionSource> {
        let cross_query = Mutex::new(SharedRead::of(selections));
        let (session, probes) = (Arc::clone(self), Probes::new(self));
        Arc::new(SessionSource { session, pending: Mutex::default(), cross_query, probes })
    }
}

/// The engine's source for the series of one session.
pub struct SessionSource {
    pub(crate) session: Arc<Session>,
    /// Reads that several selectors share, or that were prefetched for a later selector.
    pending: Mutex<Vec<PendingRead>>,
    /// Reads that several queries share to save work.
    cross_query: Mutex<Vec<SharedRead>>,
    probes: Probes,
}

/// Returns the selections of the read that serves `request`.
fn selections_of(request: &SelectRequest) -> Arc<[Selection]> {
    match &request.overlap {
        Some(overlap) => Arc::clone(&overlap.selections),
        None => [request.selection.clone()].into(),
    }
}

/// Returns the request with the overlap whose read serves it.
fn resolved(mut request: SelectRequest) -> SelectRequest {
    if let Some(overlap) = &mut request.overlap
        && !overlap.selections.contains(&request.selection)
    {
        // An outer source has replaced the selection, so only equal selects can share its read.
        overlap.selections = vec![request.selection.clone(); overlap.selections.len()].into();
    }
    request
}

impl SessionSource {
    /// Returns the pending reads, after releasing the reads of evaluations that have ended.
    fn pending(&self) -> MutexGuard<'_, Vec<PendingRead>> {
        let mut pending = self.pending.lock();
        pending.retain(|read| !read.is_abandoned());
        pending
    }

    /// Returns a new read for `request` and the selects that overlap it. It uses the result of a read
    /// that several queries share, if possible. A probe has a limit on series, and its own `cap`.
    fn read(
        &self,
        request: &SelectRequest,
        budget: Arc<dyn MemoryBudget>,
        probe: Option<(u64, &Cap)>,
    ) -> impl Future<Output = ReadResult> + Send + use<> {
        let (session, selections) = (Arc::clone(&self.session), selections_of(request));
        let (max_series, is_probe) = (probe.map_or(0, |(series, _)| series), probe.is_some());
        let mut all = self.cross_query.lock();
        let cross_query = all.iter_mut().find(|read| read.serves(&selections)).map(|read| {
            let own: Arc<dyn MemoryBudget> = session.budget();
            let budget = probe.iter().fold(own, |budget, (_, cap)| cap.apply(budget));
            read.start(&session, Account { max_series, ..Account::new(budget) })
        });
        let account =
            Account { reads: Arc::clone(&request.reads), max_series, ..Account::new(budget) };
        async move {
            if let Some(cross_query) = cross_query {
                match cross_query.await {
                    // Rollups are chosen for a specific range, so only raw results can be shared.
                    Ok(read) if read.is_raw() => return Ok(read),
                    Err(error) if is_probe => return Err(error),
                    _ => {}
                }
            }
            OverlapRead::run(session, selections, account).await
        }
    }

    /// Returns the read for a select, sharing it with other selects where possible.
    fn gathered(&self, request: &SelectRequest) -> BoxFuture<'static, ReadResult> {
        let read = self.read(request, Arc::clone(&request.budget), None);
        SharedRead::count_select(&mut self.cross_query.lock(), &request.selection);
        let mut pending = self.pending();
        let index = match pending.iter().position(|read| read.is_for(request)) {
            Some(index) => index,
            None if request.overlap.is_none() => return read.boxed(),
            None => {
                pending.push(PendingRead::new(request));
                pending.len() - 1
            }
        };
        let gathered = pending[index].get(read);
        pending[index].left -= 1;
        if pending[index].left == 0 {
            pending.swap_remove(index);
        }
        gathered
    }
}

impl SeriesSource for SessionSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let request = resolved(request);
        let (gathered, session) = (self.gathered(&request), Arc::clone(&self.session));
        let read = async move {
            let SelectRequest { selection, budget, reads, .. } = request;
            let limit = session.reader.config.batch_samples;
            let mut result = gathered.await?.result_for(&selection, &budget)?;
            if result.is_none() {
                let account = Account { reads, ..Account::new(Arc::clone(&budget)) };
                let own = OverlapRead::run(session, [selection.clone()].into(), account).boxed();
                result = own.await?.result_for(&selection, &budget)?;
            }
            let missing = || Error::new(ErrorKind::Internal, "a read lacks its own selection");
            let steps = selection.rollups.ranges.iter().map(|ranges| ranges.count).max();
            let size = (limit, steps.unwrap_or(0));
            let options =
                ReadOptions { range: selection.range, newest_only: selection.newest_only, budget };
            Ok::<_, Error>(stream::iter(result.ok_or_else(missing)?.batches(size, options)))
        };
        stream::once(read).try_flatten().boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        let request = resolved(request);
        let selections = selections_of(&request);
        if self.cross_query.lock().iter().any(|read| read.serves(&selections)) {
            return;
        }
        let limit = self.session.reader.config.max_memory_per_query.0 / PREFETCH_BUDGET_DIVISOR;
        let read = self.read(&request, Cap::new(limit).apply(Arc::clone(&request.budget)), None);
        let mut pending = self.pending();
        if !pending.iter().any(|read| read.is_for(&request)) {
            let mut new = PendingRead::new(&request);
            new.prefetch.spawn(trace::inherit(self.session.reader.meter.measure(read)));
            pending.push(new);
        }
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        let session = Arc::clone(&self.session);
        async move { session.count(selection.matchers.to_vec(), selection.range).await }.boxed()
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        let session = Arc::clone(&self.session);
        async move { session.estimate(&selection).await }.boxed()
    }
}
