//! Asking the ingesters: of each group of replicas the one that leads.
//!
//! A partition that moves has a new group at once, and the former one answers until all
//! that it has is in blocks, so that together they have everything.

use std::sync::Arc;

use futures::future;
use varve_model::{Error, TimeRange};
use varve_wire::v1;

use crate::Session;
use crate::fan_out::{Ask, Part};

/// How often a read begins anew because an ingester has gone.
const ATTEMPTS: usize = 5;

impl Session {
    /// Asks them on behalf of a reader of a catalog version; 0 = of none.
    pub(crate) async fn ask_heads<T>(
        self: &Arc<Self>,
        beside_version: u64,
        range: TimeRange,
        ask: &Ask<T>,
    ) -> Result<Vec<Part<T>>, Error> {
        self.cover(|c| c.partitions.extend(0..self.topology.partitions()));
        let mut attempt = 1;
        loop {
            let leaders = self.leaders().await?;
            self.check_epoch()?;
            // They may lead by a newer topology than the session began with.
            self.note_losses(range);
            let calls = leaders.iter().map(|(address, replicas)| {
                let scope =
                    v1::Scope { beside_version, replicas: replicas.clone(), ..self.scope(range) };
                // Where others could answer in its place it must be there all the time.
                self.ask_watched(("ingester", address), scope, ask, !replicas.is_empty())
            });
            let answers = future::try_join_all(calls).await;
            let may_help = leaders.iter().any(|(_, replicas)| !replicas.is_empty());
            match answers {
                Err(e) if e.kind.is_retryable() && may_help && attempt < ATTEMPTS => {
                    attempt += 1;
                    self.forget_leaders().await;
                }
                answers => return answers,
            }
        }
    }

    /// Notes what the newest topology says is lost of a range.
    pub(crate) fn note_losses(&self, range: TimeRange) {
        let topology = self.reader.topology();
        self.cover(|c| topology.losses().iter().for_each(|loss| c.lose(*loss, range)));
    }
}
