//! The time of each HA server's last batch, which shows whether the server has stopped.
//!
//! The pairs of a tenant often use the same replica names, so a server is identified by its pair and
//! its ID.

use std::collections::HashMap;

use crate::series::writer::ServerId;

/// The pair of a server that the distributor has not identified.
const UNKNOWN_PAIR: u64 = 0;
/// Time after which a batch is forgotten, in milliseconds. It exceeds the longest period for which a
/// dropped stale marker waits.
const RETENTION_MS: i64 = 3_600_000;

/// The arrival times of a tenant's last batches, by server and pair. Times are in
/// milliseconds since the Unix epoch.
#[derive(Default)]
pub(super) struct LastBatches(HashMap<ServerId, HashMap<u64, i64>>);

impl LastBatches {
    pub(super) fn record(&mut self, pair: u64, server: ServerId, now_ms: i64) {
        self.0.entry(server).or_default().insert(pair, now_ms);
    }

    /// Returns whether the server `sender` of `pair` has sent a batch after `since_ms`, but the
    /// server `other` has not.
    pub(super) fn has_sent_alone(
        &self,
        pair: u64,
        (sender, other): (ServerId, ServerId),
        since_ms: i64,
    ) -> bool {
        let has_sent_in = |server: ServerId, pair: u64| {
            self.0.get(&server).and_then(|pairs| pairs.get(&pair)).is_some_and(|at| *at > since_ms)
        };
        let has_sent = |server: ServerId| {
            self.0.get(&server).is_some_and(|pairs| pairs.values().any(|at| *at > since_ms))
        };
        if !has_sent(other) {
            // Any pair counts, because one server can write several `cluster` values, and all series
            // with one value can end.
            return has_sent(sender);
        }
        // A batch of an unknown pair may be from the other server.
        let may_be_running = has_sent_in(other, pair) || has_sent_in(other, UNKNOWN_PAIR);
        pair != UNKNOWN_PAIR && has_sent_in(sender, pair) && !may_be_running
    }

    /// Forgets the servers that have been silent for a long time.
    pub(super) fn expire(&mut self, now_ms: i64) {
        self.0.retain(|_, pairs| {
            pairs.retain(|_, at| now_ms.saturating_sub(*at) < RETENTION_MS);
            !pairs.is_empty()
        });
    }
}
