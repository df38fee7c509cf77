//! Heartbeats: every node, and every process that is trying to join, reports to the controller once
//! a second.
//!
//! The controller is the reachable ingester with the lowest node ID. A node finds the controller by
//! contacting the candidates in ascending order of ID. If no candidate with a lower ID responds,
//! the node becomes the controller itself, and keeps checking whether such a candidate has
//! returned. Each node therefore makes one call per round, or a few while the controller is down.

use tokio::time::Instant;
use varve_model::format;
use varve_wire::v1;

use crate::checkpoint::merge_checkpoints;
use crate::member::Member;
use crate::peers::with_timeout;
use crate::reconcile::controllers;
use crate::reports::Reports;
use crate::upgrade::BUILD_TOO_OLD;
use crate::{ClusterError, Table, TableError};

/// Maximum number of nodes tried in one round.
const MAX_CANDIDATES_PER_ROUND: usize = 3;

impl Member {
    /// Sends one report to the controller, looking for a new controller if necessary.
    ///
    /// # Errors
    /// Fails if this process can no longer be a member of the cluster.
    pub(crate) async fn report_round(&self) -> Result<(), ClusterError> {
        for _ in 0..MAX_CANDIDATES_PER_ROUND {
            let Some(table) = self.table() else { return Ok(()) };
            let own = self.number(&table);
            let mut candidates = controllers(&table);
            // A controller that cannot reach the bucket could not change the table.
            candidates.retain(|node| Some(*node) != own || !self.is_bucket_isolated());
            let Some(to) = self.choose(&candidates, own) else { break };
            if Some(to) == own {
                self.update_oldest_unshipped(&table, to);
                self.state.lock().confirm_majority(&table, Instant::now());
                self.confirm_own_checkpoint(&table, &candidates, to).await?;
                return self.probe_lower_nodes(&table, &candidates, to).await;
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

    /// Chooses the node to report to next. If this node is chosen, it becomes the controller.
    fn choose(&self, candidates: &[u64], own: Option<u64>) -> Option<u64> {
        let mut state = self.state.lock();
        let known = candidates.iter().find(|node| **node == state.controller);
        let to = *known.or(candidates.first())?;
        // Only nodes with a lower ID take precedence over this one.
        let to = own.filter(|own| candidates.contains(own)).map_or(to, |own| own.min(to));
        state.controller = to;
        if Some(to) != own {
            state.reports = None;
        } else if state.reports.is_none() {
            tracing::info!(node = to, "this node is now the controller");
            state.reports = Some(Reports::new(Instant::now()));
            // The previous controller may have published a table that no other node has seen.
            state.behind = true;
        }
        Some(to)
    }

    /// Sends a report from the controller to another node after startup, so that the other node can
    /// confirm the controller's checkpoint. All other nodes get their confirmation in the responses
    /// to their regular reports.
    async fn confirm_own_checkpoint(
        &self,
        table: &Table,
        candidates: &[u64],
        own: u64,
    ) -> Result<(), ClusterError> {
        for other in candidates.iter().filter(|node| **node != own).take(MAX_CANDIDATES_PER_ROUND) {
            if self.pool.is_confirmed() || self.report_to(table, *other).await? {
                break;
            }
        }
        // `report_to` overwrote the controller ID. Restore it, so that reporting nodes are not
        // redirected to the node that was just contacted.
        self.state.lock().controller = own;
        Ok(())
    }

    /// Checks whether a candidate with a lower ID than this controller is reachable again. Tries
    /// one candidate per round.
    async fn probe_lower_nodes(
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
            state.controller_probes += 1;
            state.controller_probes
        };
        self.report_to(table, candidates[turn % below]).await.map(drop)
    }

    /// Reports to node `to` and processes the response. Returns whether the node responded.
    async fn report_to(&self, table: &Table, to: u64) -> Result<bool, ClusterError> {
        let Some(node) = table.node(to) else { return Ok(false) };
        let (address, label) = (&node.info.address, node.label());
        let wants_checkpoints = self.state.lock().wants_checkpoints;
        let report = v1::ReportRequest { wants_checkpoints, ..self.request(table, to) };
        let response = match with_timeout(self.peers.report(address, report)).await {
            Ok(response) => response,
            Err(status) => {
                // Suggest a fix only for an unreachable node. The messages of other errors already
                // explain the problem.
                let remedy = match status.code() {
                    tonic::Code::Unavailable => {
                        format!(
                            "start the node and make it reachable, or if its disk is lost, run: \
                             varve cluster forget {to}. If the disks of all nodes are lost, run: \
                             varve cluster recover"
                        )
                    }
                    _ => String::new(),
                };
                self.wait_for(
                    format!("failed to report to {label} at {address}: {}", status.message()),
                    remedy,
                );
                return Ok(false);
            }
        };
        if response.format < format::PREVIOUS_RELEASE {
            let reason = format!("{label} at {address} is incompatible: {BUILD_TOO_OLD}");
            if self.state.lock().incompatible_peer.replace(reason.clone()).is_none() {
                tracing::error!("{reason}");
            }
            self.wait_for(reason, String::new());
            return Ok(false);
        }
        if self.store.is_single_writer() {
            return Err(ClusterError::Refused(format!(
                "{label} at {address} already uses this bucket, and bucket.client.single_writer \
                 allows only one server; to run several, use an object store that supports \
                 create-if-absent and remove the setting from all servers"
            )));
        }
        if response.has_other_bucket {
            if self.renew_join_request().await {
                return Ok(true);
            }
            return Err(ClusterError::Refused(format!(
                "this process's bucket is a copy of the bucket used by {label} at {address}: \
                 to join that cluster, use its bucket; to start a separate cluster, delete \
                 __varve/cluster and __varve/has-cluster in the copy"
            )));
        }
        let v1::ReportResponse { table: newer, controller, duplicate_address, oldest_ms, .. } =
            response;
        if !duplicate_address.is_empty() {
            return Err(self.duplicate_node_error(&duplicate_address));
        }
        // Follow redirects only to lower IDs, which prevents loops.
        let controller = if controller == 0 { to } else { controller.min(to) };
        {
            let mut state = self.state.lock();
            state.controller = controller;
            state.clock_offset_ms = response.clock_offset_ms;
            // A restarted controller receives the stopped workers from any other node.
            if !oldest_ms.is_empty() || !self.pool.is_confirmed() {
                state.stopped_workers = response.stopped_workers.into_iter().collect();
            }
            if !oldest_ms.is_empty() {
                state.oldest = oldest_ms;
                state.confirm_majority(table, Instant::now());
            }
            state.wants_checkpoints &= !wants_checkpoints;
            merge_checkpoints(&mut state.checkpoints, response.checkpoints_ms);
        }
        if let Some(own) = self.number(table) {
            let mut newest_ms = response.checkpoint_ms;
            if !self.pool.is_confirmed() {
                newest_ms = newest_ms.max(self.recorded_checkpoint(table, own).await);
            }
            self.verify_checkpoint(own, newest_ms).await?;
            self.pool.confirm(true);
        }
        if let Some(conflict) = response.join_conflict {
            self.wait_for(conflict.summary, conflict.remedy);
            return Ok(true);
        }
        if newer.is_empty() && response.deltas.is_empty() {
            let reason = format!("waiting for {label} at {address} to admit this process");
            self.wait_for(reason, String::new());
            return Ok(true);
        }
        match if newer.is_empty() {
            table.with_deltas(&response.deltas)
        } else {
            Table::decode(&newer)
        } {
            Ok(newer) => self.adopt(newer).await?,
            Err(error @ TableError::TooNew(_)) => {
                return Err(ClusterError::Refused(error.to_string()));
            }
            Err(error) => self.wait_for(
                format!("failed to read the cluster table from {label} at {address}: {error}"),
                String::new(),
            ),
        }
        self.announce();
        Ok(true)
    }

    /// Sends the reason why this process is stopping to the controller and to the next controller
    /// candidates. If the data directory is missing, the missing directory is reported as the
    /// cause, regardless of which operation failed first.
    pub(crate) async fn report_failure(&self, cause: &str) {
        let cause = self.data_dir.missing_error().await.unwrap_or_else(|| cause.to_owned());
        let _ = self.failure.set(cause);
        self.send_last_report(false).await;
    }

    /// Sends a report to the controller and to the next controller candidates, and ignores their
    /// responses. `has_stopped` is whether this process is a worker that has stopped cleanly.
    pub(crate) async fn send_last_report(&self, has_stopped: bool) {
        let Some(table) = self.table() else { return };
        let controller = self.state.lock().controller;
        let mut others = controllers(&table);
        others.retain(|to| Some(*to) != self.number(&table));
        others.sort_by_key(|to| *to != controller);
        let calls = others.into_iter().take(MAX_CANDIDATES_PER_ROUND).filter_map(|to| {
            let address = &table.node(to)?.info.address;
            let report = v1::ReportRequest { has_stopped, ..self.request(&table, to) };
            Some(with_timeout(self.peers.report(address, report)))
        });
        futures::future::join_all(calls).await;
    }

    /// Builds the report request for node `to`.
    fn request(&self, table: &Table, to: u64) -> v1::ReportRequest {
        let failure = self.failure.get().cloned().unwrap_or_default();
        // Only a member is guaranteed to support the format of later table versions.
        let accepts_deltas = self.number(table).is_some();
        let (clock_ms, can_serve) = (self.clock.now_ms(), self.can_serve());
        v1::ReportRequest {
            to,
            failure,
            accepts_deltas,
            clock_ms,
            can_serve,
            ..self.report(table).into()
        }
    }

    /// Checks at startup whether another process runs on a copy of this data directory, at the
    /// address that the table lists for this node.
    pub(crate) async fn check_for_copy(&self) -> Result<(), ClusterError> {
        let table = self.table();
        let node = table.as_ref().and_then(|table| table.node_of(&self.info.data_dir_id));
        let Some(node) = node.filter(|node| node.info.address != self.info.address) else {
            return Ok(());
        };
        let known = &node.info.address;
        match with_timeout(self.peers.hello(known)).await {
            Ok(other)
                if other.data_dir_id == self.info.data_dir_id && other.process != self.process =>
            {
                Err(self.duplicate_node_error(&known.to_string()))
            }
            _ => Ok(()),
        }
    }
}
