//! A read whose result is kept for selects that have not been made yet.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use tokio::task::JoinSet;
use varve_promql::source::{SelectRequest, Selection};

use super::{ReadResult, selections_of};
use crate::once_read::OnceRead;

/// A read that overlapping selects share, or that has started before its select.
pub(super) struct PendingRead {
    /// The identity of the selects' overlap, if they have one.
    identity: Option<Weak<()>>,
    selections: Arc<[Selection]>,
    /// Number of selects that have not used the result yet.
    pub(super) left: usize,
    /// The prefetch, until a select waits for it. Dropping the `JoinSet` cancels the prefetch.
    pub(super) prefetch: JoinSet<ReadResult>,
    gathered: OnceRead,
}

impl PendingRead {
    /// Creates the read for `request` and the selects that overlap it.
    pub(super) fn new(request: &SelectRequest) -> Self {
        let (overlap, selections) = (request.overlap.as_ref(), selections_of(request));
        let is_repeated = overlap.is_some_and(|overlap| overlap.is_repeated);
        Self {
            identity: overlap.map(|overlap| Arc::downgrade(&overlap.identity)),
            left: if is_repeated { usize::MAX } else { selections.len() },
            selections,
            prefetch: JoinSet::new(),
            gathered: OnceRead::default(),
        }
    }

    /// Returns the shared result. `read` runs unless another read or the prefetch provides the result.
    pub(super) fn get(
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

    pub(super) fn is_for(&self, request: &SelectRequest) -> bool {
        match (&self.identity, &request.overlap) {
            (None, None) => self.selections[0] == request.selection,
            (Some(identity), Some(overlap)) => {
                let (own, other) = (&self.selections, &overlap.selections);
                identity.as_ptr() == Arc::as_ptr(&overlap.identity)
                    && (Arc::ptr_eq(own, other) || own == other)
            }
            _ => false,
        }
    }

    /// Returns whether the evaluation that would use the result has ended.
    pub(super) fn is_abandoned(&self) -> bool {
        self.identity.as_ref().is_some_and(|identity| identity.strong_count() == 0)
    }
}
