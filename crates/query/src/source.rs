//! A session as the engine's source: what several selectors of a query ask for
//! is read once, and what a later one asks for is read while an earlier one is
//! evaluated.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::{BoxFuture, FutureExt, Shared};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use varve_model::Error;
use varve_promql::source::{
    Estimate, MemoryBudget, OverBudget, SelectRequest, Selection, SeriesBatch, SeriesSource,
};

use crate::Session;
use crate::select_result::{Order, SelectResult};
use crate::wide::WideRead;

/// The share of a query's memory that a read ahead may take. One that needs
/// more ends there, and is made again when its turn comes.
const AHEAD: u64 = 16;

/// What a read brings.
pub(crate) type Read = Result<Arc<SelectResult>, Error>;

impl Session {
    /// The session as the engine's source.
    pub fn source(self: &Arc<Self>) -> Arc<dyn SeriesSource> {
        self.source_for(Vec::new())
    }

    /// The same for several queries, which will select this. What some of them select of the same
    /// series is read once.
    pub fn source_for(self: &Arc<Self>, selections: Vec<Selection>) -> Arc<dyn SeriesSource> {
        let wide = Mutex::new(WideRead::of(selections));
        Arc::new(Source { session: Arc::clone(self), shared: Mutex::default(), wide })
    }
}

struct Source {
    session: Arc<Session>,
    /// What several selectors ask for, or one that has not come yet.
    shared: Mutex<Vec<Sharing>>,
    /// What several queries ask for.
    wide: Mutex<Vec<WideRead>>,
}

/// A read that serves several selects.
struct Sharing {
    selection: Selection,
    /// Selects that have not come yet.
    left: usize,
    gathered: Shared<BoxFuture<'static, Read>>,
}

impl Sharing {
    /// For the selects that ask for the same as one.
    fn new(request: &SelectRequest, read: impl Future<Output = Read> + Send + 'static) -> Self {
        let (selection, left) = (request.selection.clone(), request.uses.max(1));
        Self { selection, left, gathered: read.boxed().shared() }
    }

    fn is_for(&self, request: &SelectRequest) -> bool {
        self.selection == request.selection
    }
}

impl Source {
    /// Reads what is asked for.
    fn read(
        &self,
        request: &SelectRequest,
        budget: Arc<dyn MemoryBudget>,
    ) -> impl Future<Output = Read> + Send + use<> {
        let (selection, reads) = (request.selection.clone(), Arc::clone(&request.reads));
        let session = Arc::clone(&self.session);
        let order = if request.in_any_order { Order::Any } else { Order::Labels };
        async move { session.coded(&selection, order, &budget, &reads).await.map(Arc::new) }
    }

    /// What is read for a select; for the same selects only once.
    fn gathered(&self, request: &SelectRequest) -> BoxFuture<'static, Read> {
        let Some(wide) = self.wide(request) else { return self.shared(request) };
        let own = self.read(request, Arc::clone(&request.budget));
        async move {
            match wide.await {
                // Rollups are chosen for the range that they are to answer.
                Ok(gathered) if gathered.is_raw() => Ok(gathered),
                _ => own.await,
            }
        }
        .boxed()
    }

    /// What is read for selects of several queries, if this is one of them.
    fn wide(&self, request: &SelectRequest) -> Option<BoxFuture<'static, Read>> {
        let mut all = self.wide.lock();
        let place = all.iter().position(|read| read.serves(&request.selection))?;
        let (gathered, is_last) = all[place].take(&self.session);
        if is_last {
            all.swap_remove(place);
        }
        Some(gathered)
    }

    /// What is read for the same selects of a query.
    fn shared(&self, request: &SelectRequest) -> BoxFuture<'static, Read> {
        let mut shared = self.shared.lock();
        let place = match shared.iter().position(|s| s.is_for(request)) {
            Some(place) => place,
            None => {
                let read = self.read(request, Arc::clone(&request.budget));
                if request.uses < 2 {
                    return read.boxed();
                }
                shared.push(Sharing::new(request, read));
                shared.len() - 1
            }
        };
        shared[place].left = shared[place].left.saturating_sub(1);
        match shared[place].left {
            0 => shared.swap_remove(place).gathered.boxed(),
            _ => shared[place].gathered.clone().boxed(),
        }
    }
}

impl SeriesSource for Source {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let gathered = self.gathered(&request);
        let limit = self.session.reader.config.batch_samples;
        let read = async move {
            let SelectRequest { selection, budget, .. } = request;
            let batches = gathered.await?.batches(selection.range, limit, budget);
            Ok::<_, Error>(stream::iter(batches.map(Ok)))
        };
        stream::once(read).try_flatten().boxed()
    }

    fn ahead(&self, request: SelectRequest) {
        if self.wide.lock().iter().any(|read| read.serves(&request.selection)) {
            return;
        }
        let mut shared = self.shared.lock();
        if shared.iter().any(|s| s.is_for(&request)) {
            return;
        }
        let limit = self.session.reader.config.max_memory_per_query.0 / AHEAD;
        let bounded = Bounded {
            whole: Arc::clone(&request.budget),
            limit: usize::try_from(limit).unwrap_or(usize::MAX),
            used: AtomicUsize::new(0),
        };
        // Ends when nobody waits for it any more.
        let mut early = JoinSet::new();
        early.spawn(self.read(&request, Arc::new(bounded)));
        let late = self.read(&request, Arc::clone(&request.budget));
        let read = async move {
            match early.join_next().await {
                Some(Ok(Ok(gathered))) => Ok(gathered),
                // It was too much to be read ahead, or had bad luck.
                _ => late.await,
            }
        };
        shared.push(Sharing::new(&request, read));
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

/// What a read ahead may take of a query's budget.
struct Bounded {
    whole: Arc<dyn MemoryBudget>,
    limit: usize,
    used: AtomicUsize,
}

impl MemoryBudget for Bounded {
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed);
        let taken = if used.saturating_add(bytes) > self.limit {
            let (scope, setting) = ("query", "querier.reads.max_memory_per_query");
            Err(OverBudget { scope, limit: self.limit, used, asked: bytes, setting, largest: None })
        } else {
            self.whole.reserve(bytes)
        };
        if taken.is_err() {
            self.used.fetch_sub(bytes, Ordering::Relaxed);
        }
        taken
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
        self.whole.release(bytes);
    }
}
