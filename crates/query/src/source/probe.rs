//! Probes: reads with a size limit, which show whether a query needs shards.
//!
//! An estimate would add a round trip to every query. A probe instead performs the real read, and
//! keeps the result for the engine's select. Only a query that exceeds the limit repeats work.

use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use varve_model::{Error, ErrorKind, Matcher};
use varve_promql::source::SelectRequest;

use super::{PendingRead, ReadResult, SessionSource, resolved, selections_of};
use crate::Session;
use crate::budget::Cap;

/// Approximate memory that a select needs for a series with few samples, in bytes.
pub(crate) const SERIES_BYTES: u64 = 400;
/// Divisor applied to the query's memory limit to get the memory limit of all its probes.
const PROBES_BUDGET_DIVISOR: u64 = 4;

/// The state that the probes of one source share.
pub(super) struct Probes {
    cap: Cap,
    /// The selectors that have exceeded a limit. They are not probed again for other time ranges.
    large: Mutex<Vec<Arc<[Matcher]>>>,
}

impl Probes {
    pub(super) fn new(session: &Session) -> Self {
        let limit = session.reader.config.max_memory_per_query.0 / PROBES_BUDGET_DIVISOR;
        Self { cap: Cap::new(limit), large: Mutex::default() }
    }
}

impl SessionSource {
    /// Returns whether the data of all `requests` fits in `limit` bytes. If so, the following
    /// selects do not read it again.
    ///
    /// # Errors
    /// Fails if a source fails.
    pub(crate) async fn probe(
        &self,
        requests: &[SelectRequest],
        limit: u64,
    ) -> Result<bool, Error> {
        let large = &self.probes.large;
        if requests.iter().any(|one| large.lock().contains(&one.selection.matchers)) {
            return Ok(false);
        }
        // pin the version before querying any head.
        self.session.pin().await?;
        let ingesters = self.session.leaders().await?.len().max(1) as u64;
        let (cap, max_series) = (Cap::new(limit), (limit / SERIES_BYTES / ingesters).max(1));
        let requests: Vec<_> = requests.iter().cloned().map(resolved).collect();
        let reads: Vec<_> =
            requests.iter().map(|one| self.start_probe(one, &cap, max_series)).collect();
        let Err(error) = try_join_all(reads).await else { return Ok(true) };
        // Discard the results, because they hold memory or are errors of the probe's limits.
        for request in &requests {
            self.pending().retain(|read| !read.is_for(request));
            let (selections, mut all) = (selections_of(request), self.cross_query.lock());
            all.iter_mut().filter(|read| read.serves(&selections)).for_each(|read| read.reset());
        }
        if !matches!(error.kind, ErrorKind::ExecutionLimit | ErrorKind::TooLarge) {
            return Err(error);
        }
        large.lock().extend(requests.iter().map(|one| Arc::clone(&one.selection.matchers)));
        Ok(false)
    }

    /// Returns the read that will serve `request`. The limits apply unless it has already started.
    fn start_probe(
        &self,
        request: &SelectRequest,
        cap: &Cap,
        max_series: u64,
    ) -> BoxFuture<'static, ReadResult> {
        let budget = cap.apply(self.probes.cap.apply(Arc::clone(&request.budget)));
        let read = self.read(request, budget, Some((max_series, cap)));
        let mut pending = self.pending();
        let index = pending.iter().position(|read| read.is_for(request)).unwrap_or_else(|| {
            pending.push(PendingRead::new(request));
            pending.len() - 1
        });
        pending[index].get(read)
    }
}
