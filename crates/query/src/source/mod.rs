//! Implements the engine's [`SeriesSource`] for a session. Identical selectors in a query share one
//! read, and the series of later selectors are prefetched while earlier ones are evaluated.

mod probe;

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use varve_model::Error;
use varve_promql::source::{
    Estimate, MemoryBudget, SelectRequest, Selection, SeriesBatch, SeriesSource,
};
use varve_runtime::trace;

use self::probe::Probes;
pub(crate) use self::probe::SERIES_BYTES;
use crate::Session;
use crate::budget::Cap;
use crate::once_read::OnceRead;
use crate::select::Account;
use crate::select_result::{ReadOptions, SelectResult};
use crate::shared_reads::{MAX_JOINED_RANGE_MS, SharedRead};

/// Divisor applied to the query's memory limit to get the memory limit of a prefetch. A prefetch
/// that needs more memory is aborted, and the read is repeated when its result is needed.
const PREFETCH_BUDGET_DIVISOR: u64 = 16;

/// The result of one read.
pub(crate) type ReadResult = Result<Arc<SelectResult>, Error>;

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
        Arc::new(SessionSource { session, shared: Mutex::default(), cross_query, probes })
    }
}

/// The engine's source for the series of one session.
pub struct SessionSource {
    pub(crate) session: Arc<Session>,
    /// Reads that several selectors share, or that were prefetched for a later selector.
    shared: Mutex<Vec<PendingRead>>,
    /// Reads that several queries share.
    cross_query: Mutex<Vec<SharedRead>>,
    probes: Probes,
}

/// A read whose result is kept for selects that have not been made yet.
struct PendingRead {
    selection: Selection,
    /// Number of selects that have not used the result yet.
    left: usize,
    /// The prefetch, until a select waits for it. Dropping the `JoinSet` cancels the prefetch.
    prefetch: JoinSet<ReadResult>,
    gathered: OnceRead,
}

impl PendingRead {
    /// Creates the read for all selects that are identical to `request`.
    fn new(request: &SelectRequest) -> Self {
        let (selection, left) = (request.selection.clone(), request.uses.max(1));
        Self { selection, left, prefetch: JoinSet::new(), gathered: OnceRead::default() }
    }

    /// Returns the shared result. `read` runs unless another read or the prefetch provides the result.
    fn get(
        &mut self,
        read: impl Future<Output = ReadResult> + Send + 'static,
    ) -> BoxFuture<'static, ReadResult> {
        let mut prefetch = std::mem::take(&mut self.prefetch);
        self.gathered.get_or_start(|| async move {
            match prefetch.join_next().await {
                Some(Ok(Ok(gathered))) => Ok(gathered),
                // There is no prefetch, or it has exceeded its memory limit or failed.
                _ => read.await,
            }
        })
    }

    fn is_for(&self, request: &SelectRequest) -> bool {
        self.selection == request.selection
    }
}

impl SessionSource {
    /// Returns a source in which the short selects among `selections` share their reads, if any have
    /// the same series. A long select is excluded, because a shared read uses no rollups.
    pub fn sharing(self: &Arc<Self>, mut selections: Vec<Selection>) -> Arc<Self> {
        selections
            .retain(|one| one.range.end.saturating_sub(one.range.start) <= MAX_JOINED_RANGE_MS);
        let source = self.session.source_for(selections);
        let is_useful = !source.cross_query.lock().is_empty();
        if is_useful { source } else { Arc::clone(self) }
    }

    /// Returns whether a read that several queries share serves `selection`.
    pub fn is_shared(&self, selection: &Selection) -> bool {
        self.cross_query.lock().iter().any(|read| read.serves(selection))
    }

    /// Returns a new, unshared read for `request`.
    fn read(
        &self,
        request: &SelectRequest,
        budget: Arc<dyn MemoryBudget>,
    ) -> impl Future<Output = ReadResult> + Send + use<> {
        self.limited_read(request, budget, 0)
    }

    /// Like [`Self::read`], but fails if more than `max_series` series match in one ingester.
    fn limited_read(
        &self,
        request: &SelectRequest,
        budget: Arc<dyn MemoryBudget>,
        max_series: u64,
    ) -> impl Future<Output = ReadResult> + Send + use<> {
        let (session, selection) = (Arc::clone(&self.session), request.selection.clone());
        let account =
            Account { reads: Arc::clone(&request.reads), max_series, ..Account::new(budget) };
        async move { session.select_encoded(&selection, account).await.map(Arc::new) }
    }

    /// Returns the read for a select, sharing it with other selects where possible.
    fn gathered(&self, request: &SelectRequest) -> BoxFuture<'static, ReadResult> {
        let Some(cross_query) = self.cross_query(request) else { return self.shared(request) };
        let own = self.read(request, Arc::clone(&request.budget));
        async move {
            match cross_query.await {
                // Rollups are chosen for a specific range, so only raw results can be shared.
                Ok(gathered) if gathered.is_raw() => Ok(gathered),
                _ => own.await,
            }
        }
        .boxed()
    }

    /// Returns the read that this select shares with other queries, if there is one.
    fn cross_query(&self, request: &SelectRequest) -> Option<BoxFuture<'static, ReadResult>> {
        let mut all = self.cross_query.lock();
        let index = all.iter().position(|read| read.serves(&request.selection))?;
        let (gathered, is_last) = all[index].take(&self.session);
        if is_last {
            all.swap_remove(index);
        }
        Some(gathered)
    }

    /// Returns the read that this select shares with identical selects of the same query.
    fn shared(&self, request: &SelectRequest) -> BoxFuture<'static, ReadResult> {
        let read = self.read(request, Arc::clone(&request.budget));
        let mut shared = self.shared.lock();
        let index = match shared.iter().position(|s| s.is_for(request)) {
            Some(index) => index,
            None if request.uses < 2 => return read.boxed(),
            None => {
                shared.push(PendingRead::new(request));
                shared.len() - 1
            }
        };
        let gathered = shared[index].get(read);
        shared[index].left -= 1;
        if shared[index].left == 0 {
            shared.swap_remove(index);
        }
        gathered
    }
}

impl SeriesSource for SessionSource {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let gathered = self.gathered(&request);
        let limit = self.session.reader.config.batch_samples;
        let read = async move {
            let SelectRequest { selection, budget, .. } = request;
            let steps = selection.rollups.ranges.iter().map(|ranges| ranges.count).max();
            let size = (limit, steps.unwrap_or(0));
            let options =
                ReadOptions { range: selection.range, newest_only: selection.newest_only, budget };
            Ok::<_, Error>(stream::iter(gathered.await?.batches(size, options)))
        };
        stream::once(read).try_flatten().boxed()
    }

    fn prefetch(&self, request: SelectRequest) {
        if self.is_shared(&request.selection) {
            return;
        }
        let mut shared = self.shared.lock();
        if shared.iter().any(|s| s.is_for(&request)) {
            return;
        }
        let limit = self.session.reader.config.max_memory_per_query.0 / PREFETCH_BUDGET_DIVISOR;
        let bounded = Cap::new(limit).apply(Arc::clone(&request.budget));
        let (mut pending, read) = (PendingRead::new(&request), self.read(&request, bounded));
        pending.prefetch.spawn(trace::inherit(self.session.reader.meter.measure(read)));
        shared.push(pending);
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
