//! Queries the ingesters, reading from the leader of each replica group.
//!
//! When a partition moves, its new group accepts writes immediately, and its former group serves
//! reads until it has shipped all its data. Together the two groups hold all of the partition's
//! unshipped samples.

use std::sync::Arc;

use futures::future;
use varve_model::{Error, ErrorKind, TimeRange};
use varve_wire::v1;

use crate::Session;
use crate::block_request::Purpose;
use crate::fan_out::{SourceCall, SourceResponse};
use crate::peer::Target;

/// Maximum number of attempts when an ingester fails during the read.
const MAX_ATTEMPTS: usize = 5;
/// The data that a result lacks without an ingester.
pub(crate) const RECENT_SAMPLES: &str = "recent samples";

impl Session {
    /// Queries the leaders of the tenant's replica groups.
    ///
    /// The leaders skip samples that are already in the
    /// blocks of `catalog_version`. If `catalog_version` is 0, they skip nothing.
    pub(crate) async fn query_heads<T>(
        self: &Arc<Self>,
        catalog_version: u64,
        range: TimeRange,
        call: &SourceCall<T>,
    ) -> Result<Vec<SourceResponse<T>>, Error> {
        let mut attempt = 1;
        loop {
            let leaders = self.leaders().await?;
            self.check_epoch()?;
            // The leaders may have been found with a newer topology than the session started with.
            self.note_losses(Purpose::Samples.needed(range));
            let has_replicas = leaders.iter().any(|(_, replicas)| !replicas.is_empty());
            // An ingester that finds corrupt files hands the partition over to another replica.
            let may_retry = |e: &Error| {
                (e.kind.is_retryable() || e.kind == ErrorKind::Corrupt)
                    && has_replicas
                    && attempt < MAX_ATTEMPTS
            };
            let calls = leaders.iter().map(|(address, replicas)| async move {
                let ingester = Target { address, blocks: Vec::new() };
                let scope =
                    v1::Scope { catalog_version, replicas: replicas.clone(), ..self.scope(range) };
                // Monitor the ingester's liveness if another replica could take over.
                match self.call_with_liveness(&ingester, scope, call, !replicas.is_empty()).await {
                    Err(e) if !may_retry(&e) => self.omit(RECENT_SAMPLES, e).map(|()| None),
                    response => response.map(Some),
                }
            });
            match future::try_join_all(calls).await {
                Err(e) if may_retry(&e) => self.forget_leaders().await,
                responses => return Ok(responses?.into_iter().flatten().collect()),
            }
            attempt += 1;
        }
    }

    /// Records the tenant's data losses in the newest topology that overlap `range`.
    pub(crate) fn note_losses(&self, range: TimeRange) {
        let topology = self.reader.topology();
        let losses = topology.losses(self.tenant.as_str()).into_iter();
        let losses = losses.map(|loss| loss.bounded((self.reader.late_window_ms)(&self.tenant)));
        let losses = losses.filter(|loss| loss.overlaps(range)).collect();
        self.update_coverage(|c| c.add_losses(losses));
    }
}
