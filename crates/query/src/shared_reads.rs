//! Reads that several queries share. Selects of the same series are served by one read over the
//! union of their ranges.

use std::sync::Arc;

use futures::future::BoxFuture;
use varve_model::{Matcher, TimeRange};
use varve_promql::source::{Rollups, Selection};

use crate::Session;
use crate::once_read::OnceRead;
use crate::select::Account;
use crate::source::ReadResult;

/// Maximum length of a shared read that combines different time ranges, in milliseconds. A longer
/// range would return more series than some of the selects need.
pub(crate) const MAX_JOINED_RANGE_MS: i64 = 3_600_000;

/// One read that serves several selects with the same matchers.
pub(crate) struct SharedRead {
    matchers: Arc<[Matcher]>,
    range: TimeRange,
    /// Number of selects that have not used the result yet.
    left: usize,
    gathered: OnceRead,
}

impl SharedRead {
    /// Plans the shared reads for `selections`. A selection that cannot share a read with any other
    /// is omitted.
    pub(crate) fn of(selections: Vec<Selection>) -> Vec<Self> {
        let mut all: Vec<Self> = Vec::new();
        for Selection { matchers, range, .. } in selections {
            let join = |read: &Self| {
                let (start, end) =
                    (read.range.start.min(range.start), read.range.end.max(range.end));
                let joined = TimeRange::new(start, end);
                (range == read.range || end.saturating_sub(start) <= MAX_JOINED_RANGE_MS)
                    .then_some(joined)
            };
            let mut same = all.iter_mut().filter(|read| read.matchers == matchers);
            match same.find_map(|read| Some((join(read)?, read))) {
                Some((joined, read)) => (read.range, read.left) = (joined, read.left + 1),
                None => all.push(Self { matchers, range, left: 1, gathered: OnceRead::default() }),
            }
        }
        all.retain(|read| read.left > 1);
        all
    }

    /// Returns whether this read contains all data of `selection`.
    pub(crate) fn serves(&self, selection: &Selection) -> bool {
        let Selection { matchers, range, .. } = selection;
        self.matchers == *matchers && self.range.start <= range.start && range.end <= self.range.end
    }

    /// Returns the read's result for one select, and whether this was the last select to use it.
    pub(crate) fn take(
        &mut self,
        session: &Arc<Session>,
    ) -> (BoxFuture<'static, ReadResult>, bool) {
        self.left -= 1;
        (self.start(session, Account::new(session.budget())), self.left == 0)
    }

    /// Returns the read's result. If the read has not started yet, it is charged to `account`.
    pub(crate) fn start(
        &mut self,
        session: &Arc<Session>,
        account: Account,
    ) -> BoxFuture<'static, ReadResult> {
        self.gathered.get_or_start(|| {
            let (matchers, rollups) = (Arc::clone(&self.matchers), Rollups::default());
            let selection = Selection::new(matchers, self.range, rollups);
            let session = Arc::clone(session);
            async move { session.select_encoded(&selection, account).await.map(Arc::new) }
        })
    }

    /// Discards a failed result, so that the next select starts the read again.
    pub(crate) fn reset(&mut self) {
        self.gathered = OnceRead::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_with_equal_matchers_share_a_read_of_up_to_one_hour() {
        let select = |name: &str, start: i64, end: i64| Selection {
            matchers: [Matcher::equal("__name__", name)].into(),
            range: TimeRange::new(start * 60_000, end * 60_000),
            rollups: Rollups::default(),
            newest_only: false,
        };
        let all = [("a", 55, 60), ("b", 0, 60), ("a", 30, 60), ("a", -300, 60), ("a", 0, 30)];
        let reads = SharedRead::of(all.map(|(name, start, end)| select(name, start, end)).into());
        let ranges: Vec<_> = reads.iter().map(|read| (read.range, read.left)).collect();
        assert_eq!(ranges, [(TimeRange::new(0, 3_600_000), 3)]);
        assert!(reads[0].serves(&select("a", 10, 20)));
        assert!(!reads[0].serves(&select("b", 10, 20)) && !reads[0].serves(&select("a", 10, 61)));
    }
}
