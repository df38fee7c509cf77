//! Reads that several queries share. Selects of the same series are served by one read over the
//! union of their ranges.

use std::slice;
use std::sync::Arc;

use futures::future::BoxFuture;
use varve_model::TimeRange;
use varve_promql::source::{Rollups, Selection};

use crate::Session;
use crate::once_read::OnceRead;
use crate::select::Account;
use crate::source::{OverlapRead, ReadResult};

/// Maximum length of a shared read that combines different time ranges, in milliseconds. A longer
/// range would return more series than some of the selects need.
const MAX_JOINED_RANGE_MS: i64 = 3_600_000;

/// One read that serves several selects with the same matchers.
pub(crate) struct SharedRead {
    selection: Selection,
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
                let TimeRange { start, end } = read.selection.range.hull(range);
                let is_short = end.saturating_sub(start) <= MAX_JOINED_RANGE_MS;
                (range == read.selection.range || is_short).then(|| TimeRange::new(start, end))
            };
            let mut same = all.iter_mut().filter(|read| read.selection.matchers == matchers);
            match same.find_map(|read| Some((join(read)?, read))) {
                Some((joined, read)) => (read.selection.range, read.left) = (joined, read.left + 1),
                None => {
                    let selection = Selection::new(matchers, range, Rollups::default());
                    all.push(Self { selection, left: 1, gathered: OnceRead::default() });
                }
            }
        }
        all.retain(|read| read.left > 1);
        all
    }

    /// Returns whether this read contains all data of `selections`, and one of them needs all its series.
    pub(crate) fn serves(&self, selections: &[Selection]) -> bool {
        selections.iter().any(|one| one.matchers == self.selection.matchers)
            && selections.iter().all(|one| self.selection.contains(one))
    }

    /// Records a select, and removes its read from `all` if this was the last select to use it.
    pub(crate) fn count_select(all: &mut Vec<Self>, selection: &Selection) {
        if let Some(index) = all.iter().position(|read| read.serves(slice::from_ref(selection))) {
            all[index].left -= 1;
            if all[index].left == 0 {
                all.swap_remove(index);
            }
        }
    }

    /// Returns the read's result. If the read has not started yet, it is charged to `account`.
    pub(crate) fn start(
        &mut self,
        session: &Arc<Session>,
        account: Account,
    ) -> BoxFuture<'static, ReadResult> {
        let selection = &self.selection;
        self.gathered.get_or_start(|| {
            OverlapRead::run(Arc::clone(session), [selection.clone()].into(), account)
        })
    }

    /// Discards a failed result, so that the next select starts the read again.
    pub(crate) fn reset(&mut self) {
        self.gathered = OnceRead::default();
    }
}

#[cfg(test)]
mod tests {
    use varve_model::Matcher;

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
        let ranges: Vec<_> = reads.iter().map(|read| (read.selection.range, read.left)).collect();
        assert_eq!(ranges, [(TimeRange::new(0, 3_600_000), 3)]);
        assert!(reads[0].serves(&[select("a", 10, 20)]));
        assert!(
            !reads[0].serves(&[select("b", 10, 20)]) && !reads[0].serves(&[select("a", 10, 61)])
        );
    }
}
