//! Reporting to the controller: every second, each node and each process that
//! wants to be one.
//!
//! The controller is the ingester with the lowest number that answers. A node
//! finds it by trying from below; whoever comes to itself has the duty, and goes
//! on looking whether one below it is back. So a round costs a node one call, and
//! a few while the controller is away.

use tokio::time::Instant;
use varve_wire::v1;

use crate::checkpoint::learn;
use crate::member::Member;
use crate::peers::soon;
use crate::reports::Reports;
use crate::rules::controllers;
use crate::{ClusterError, Table};

/// The most nodes that are tried in one round.
const ATTEMPTS: usize = 3;

impl Member {
    /// Reports once.
    ///
    /// # Errors
    /// When this process can be no node any more.
    pub(crate) async fn report_round(&self) -> Result<(), ClusterError> {
        for _ in 0..ATTEMPTS {
            let Some(table) = self.table() else { return Ok(()) };
            let own = self.number(&table);
            let candidates = controllers(&table);
            let Some(to) = self.choose(&candidates, own) else { break };
            if Some(to) == own {
                self.note_oldest(&table, to);
                self.check_folder(&table, &candidates, to).await?;
                return self.look_below(&table, &candidates, to).await;
            }
            if self.report_to(&table, to).await? {
                self.state.lock().alone = false;
                return Ok(());
            }
            let next = candidates.iter().find(|node| **node > to).or(candidates.first());
            self.state.lock().controller = next.copied().unwrap_or(0);
            if next == Some(&to) {
                break;
            }
        }
        self.state.lock().alone = true;
        Ok(())
    }

    /// The node to report to next; notes when this process has the duty itself.
    fn choose(&self, candidates: &[u64], own: Option<u64>) -> Option<u64> {
        let mut state = self.state.lock();
        let known = candidates.iter().find(|node| **node == state.controller);
        let to = *known.or(candidates.first())?;
        // It comes after none but those below it.
        let to = own.filter(|own| candidates.contains(own)).map_or(to, |own| own.min(to));
        state.controller = to;
        if Some(to) != own {
            state.reports = None;
        } else if state.reports.is_none() {
            tracing::info!(node = to, "is the controller");
            state.reports = Some(Reports::new(Instant::now()));
            // The one before it may have changed the table and told nobody.
            state.behind = true;
        }
        Some(to)
    }

    /// As the controller after its start: has another node say what it knows of this data
    /// folder. Whoever reports is told by that.
    async fn check_folder(
        &self,
        table: &Table,
        candidates: &[u64],
        own: u64,
    ) -> Result<(), ClusterError> {
        for other in candidates.iter().filter(|node| **node != own).take(ATTEMPTS) {
            if self.pool.is_confirmed() || self.report_to(table, *other).await? {
                break;
            }
        }
        // Whoever reports here must not be sent to the one that was asked.
        self.state.lock().controller = own;
        Ok(())
    }

    /// Looks whether one of those who come before this controller is back.
    async fn look_below(
        &self,
        table: &Table,
        candidates: &[u64],
        own: u64,
    ) -> Result<(), ClusterError> {
        let below = candidates.iter().take_while(|node| **node < own).count();
        if below == 0 {
            return Ok(());
        }
        let turn = {
            let mut state = self.state.lock();
            state.looked += 1;
            state.looked
        };
        self.report_to(table, candidates[turn % below]).await.map(drop)
    }

    /// Reports to a node; says whether it has answered.
    async fn report_to(&self, table: &Table, to: u64) -> Result<bool, ClusterError> {
        let Some(node) = table.node(to) else { return Ok(false) };
        let address = &node.info.address;
        let asks_checkpoints = self.state.lock().asks_checkpoints;
        let report = v1::ReportRequest { asks_checkpoints, ..self.request(table, to) };
        let answer = match soon(self.peers.report(address, report)).await {
            Ok(answer) => answer,
            Err(status) => {
                // Another refusal says itself what is wrong.
                let remedy = match status.code() {
                    tonic::Code::Unavailable => {
                        format!("start it, or if its disk is gone: varve cluster forget {to}")
                    }
                    _ => String::new(),
                };
                self.wait_for(format!("node {to} at {address}: {}", status.message()), remedy);
                return Ok(false);
            }
        };
        if answer.has_other_bucket {
            return Err(ClusterError::Refused(format!(
                "node {to} at {address} is in a cluster with another bucket, of which this one is a copy: to begin a cluster of its own, delete __varve/cluster in it, or else start with the bucket of the others"
            )));
        }
        let v1::ReportResponse { table: newer, controller, copied_at, oldest_ms, .. } = answer;
        if !copied_at.is_empty() {
            return Err(self.copied(&copied_at));
        }
        // Only ever further down, so that nobody is sent in circles.
        let controller = if controller == 0 { to } else { controller.min(to) };
        {
            let mut state = self.state.lock();
            state.controller = controller;
            if !oldest_ms.is_empty() {
                state.oldest = oldest_ms;
            }
            state.asks_checkpoints &= !asks_checkpoints;
            learn(&mut state.checkpoints, answer.checkpoints_ms);
        }
        if let Some(own) = self.number(table) {
            self.hear_checkpoint(own, answer.checkpoint_ms).await?;
            self.pool.confirm(true);
        }
        if newer.is_empty() && answer.deltas.is_empty() {
            let what = format!("node {to} at {address} has not let this process in yet");
            self.wait_for(what, String::new());
            return Ok(true);
        }
        match if newer.is_empty() { table.with(&answer.deltas) } else { Table::decode(&newer) } {
            Ok(newer) => self.adopt(newer).await?,
            Err(error) => self.wait_for(format!("node {to} at {address}: {error}"), String::new()),
        }
        self.announce();
        Ok(true)
    }

    /// Tells why this process stops: the controller, and the first of those that may be it
    /// next. Where the data folder is gone, that is why, whatever has failed first.
    pub(crate) async fn tell_failure(&self, why: &str) {
        let why = self.folder.loss().await.unwrap_or_else(|| why.to_owned());
        let _ = self.failure.set(why);
        let Some(table) = self.table() else { return };
        let others = controllers(&table).into_iter().filter(|to| Some(*to) != self.number(&table));
        let calls = others.take(ATTEMPTS).filter_map(|to| {
            let address = &table.node(to)?.info.address;
            Some(soon(self.peers.report(address, self.request(&table, to))))
        });
        futures::future::join_all(calls).await;
    }

    /// A report to a node.
    fn request(&self, table: &Table, to: u64) -> v1::ReportRequest {
        let failure = self.failure.get().cloned().unwrap_or_default();
        // Only a node is sure to know the format of later versions.
        let takes_deltas = self.number(table).is_some();
        v1::ReportRequest { to, failure, takes_deltas, ..self.report(table).into() }
    }

    /// Before anything else of a node that was here before: looks whether another
    /// process works with a copy of its folder, at the address that others know.
    pub(crate) async fn check_for_copy(&self) -> Result<(), ClusterError> {
        let table = self.table();
        let node = table.as_ref().and_then(|table| table.node_of(&self.info.folder));
        let Some(node) = node.filter(|node| node.info.address != self.info.address) else {
            return Ok(());
        };
        let known = &node.info.address;
        match soon(self.peers.hello(known)).await {
            Ok(other) if other.folder == self.info.folder && other.process != self.process => {
                Err(self.copied(&known.to_string()))
            }
            _ => Ok(()),
        }
    }
}
