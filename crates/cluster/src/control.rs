//! Cluster table operations on the bucket: bootstrapping a cluster, updating the table as the
//! controller, and reloading the table when no node is reachable.

use std::time::Duration;

use tokio::time::Instant;
use varve_model::Error;

use crate::member::{Member, Phase, bucket_poll_delay, new_id};
use crate::reconcile::{all_hosts_live, next_table};
use crate::reports::Report;
use crate::upgrade::UNSUPPORTED_FORMAT;
use crate::{ClusterError, Table};

/// The start of the object name of a join request. The ID of the data directory follows.
pub(crate) const JOIN_REQUEST_PREFIX: &str = "applicant-";
/// Time for which a join request is certain not to have been garbage collected.
const JOIN_REQUEST_VALIDITY: Duration = Duration::from_secs(60);

impl Member {
    /// Runs one round of cluster table maintenance in the bucket: loading, polling or updating the
    /// table. Returns whether another round should run immediately.
    ///
    /// # Errors
    /// Fails if this process can no longer be a member of the cluster.
    pub(crate) async fn bucket_round(&self) -> Result<bool, ClusterError> {
        let is_node = *self.phase.borrow() == Phase::Joined;
        if is_node && Instant::now() < self.state.lock().bucket_retry_at {
            return Ok(false);
        }
        let result = self.try_bucket_round().await;
        self.announce();
        match result {
            Ok(more) => Ok(more),
            Err(RoundError::Fatal(error)) => Err(error),
            Err(RoundError::Bucket(error)) => {
                {
                    let mut state = self.state.lock();
                    state.behind = true;
                    state.bucket_retry_at = Instant::now() + bucket_poll_delay();
                }
                self.wait_for_bucket(&error);
                if is_node && let Some(more) = self.log.pass(self.clock.monotonic()) {
                    tracing::warn!(%error, more, "failed to update the cluster table, retrying");
                }
                Ok(false)
            }
        }
    }

    async fn try_bucket_round(&self) -> Result<bool, RoundError> {
        let Some(table) = self.table() else { return self.load_or_bootstrap().await };
        self.check_bucket(&table).await?;
        let number = self.number(&table);
        let poll = self.should_poll(&table);
        let is_behind = std::mem::take(&mut self.state.lock().behind);
        if is_behind || poll {
            let newest = match number {
                Some(_) => self.store.newer(table.version).await?,
                // Garbage collection does not keep versions for a process that has not joined.
                None => self.store.newest().await?,
            };
            if let Some(newer) = newest.filter(|newest| newest.version > table.version) {
                self.adopt(newer).await?;
                return Ok(true);
            }
        }
        let Some(number) = number else { return self.enter(&table).await };
        if self.guard_table(&table).await? || self.adopt_pending_losses().await? {
            return Ok(true);
        }
        if table.nodes.len() == 1 {
            self.renew_lease(number).await?;
        }
        if poll {
            self.publish_address(&table, number).await?;
        }
        self.control().await
    }

    /// Loads the cluster table from the bucket, or creates its first version.
    async fn load_or_bootstrap(&self) -> Result<bool, RoundError> {
        let table = match self.store.newest().await? {
            Some(table) => table,
            None if !self.may_found_cluster().await? => return Ok(false),
            None => {
                let (info, now) = (self.info.clone(), self.clock.now_ms());
                let table = Table::bootstrap(new_id(&*self.clock), info, self.partitions, now);
                if !self.store.publish(&table).await? {
                    // The founder adopts the pending losses in its first round, before it places any partition.
                    self.state.lock().adopted_losses = Some(0);
                    return Ok(true);
                }
                tracing::info!(cluster = table.cluster, "bootstrapped a new cluster");
                // The controller repeats this, so a failure only delays the marker.
                let _ = self.store.mark().await;
                table
            }
        };
        if self.number(&table).is_none() {
            self.write_join_request().await?;
        } else if table.nodes.len() > 1 {
            // The node has lost its saved table. Its other files may be from a backup.
            self.pool.confirm(false);
        }
        self.state.lock().bucket_checked = true;
        self.adopt(table).await?;
        Ok(true)
    }

    /// Writes a join request to the bucket. It proves to the controller that this process uses the
    /// cluster's bucket and not a copy of it.
    async fn write_join_request(&self) -> Result<(), Error> {
        let process = self.process.clone().into_bytes();
        self.store.write_note(&join_request_name(&self.info.data_dir_id), process.into()).await?;
        self.state.lock().join_requested_at = Some(Instant::now());
        Ok(())
    }

    /// Writes a join request after the controller has found none. Returns `false` if this process
    /// has just written one, which shows that the controller uses another bucket.
    ///
    /// That conclusion requires the request to be older than the report. A process that has a table
    /// must therefore write requests only here, between two reports.
    pub(crate) async fn renew_join_request(&self) -> bool {
        let requested_at = self.state.lock().join_requested_at;
        if requested_at.is_some_and(|at| at.elapsed() < JOIN_REQUEST_VALIDITY) {
            return false;
        }
        if let Err(error) = self.write_join_request().await {
            self.wait_for_bucket(&error);
        }
        true
    }

    /// Returns whether the reporting process has written a join request to this bucket.
    ///
    /// # Errors
    /// Fails if the bucket is unavailable.
    pub(crate) async fn has_join_request(&self, report: &Report) -> Result<bool, Error> {
        let process = self.store.note(&join_request_name(&report.info.data_dir_id)).await?;
        Ok(process.is_some_and(|process| process == report.process))
    }

    /// Verifies, once after startup, that the bucket belongs to this node's cluster. If the bucket
    /// has data but lacks this node's version of the cluster table, uploads that version.
    pub(crate) async fn check_bucket(&self, table: &Table) -> Result<(), RoundError> {
        if self.state.lock().bucket_checked {
            return Ok(());
        }
        let same = match self.store.version(table.version).await? {
            Some(same) => Some(same),
            None => self.store.newest().await?,
        };
        match same {
            Some(other) if other.cluster != table.cluster => {
                return Err(RoundError::Fatal(self.cluster_mismatch_error(table, &other)));
            }
            Some(other) if other.version >= table.version => {}
            // An empty bucket usually means an unmounted directory or a wrong bucket name.
            None if self.store.is_blank().await? => {
                return Err(RoundError::Fatal(ClusterError::Refused(format!(
                    "the bucket is empty, but it should contain the data of cluster {} (cluster \
                     table version {}): check that the bucket name is correct and, for a local \
                     bucket, that its directory is mounted. To continue with an empty bucket, \
                     create any object in it",
                    table.cluster, table.version
                ))));
            }
            // The bucket was restored from a backup, possibly without the table.
            _ => drop(self.store.publish(table).await?),
        }
        let mut state = self.state.lock();
        (state.bucket_checked, state.behind) = (true, true);
        Ok(())
    }

    /// Returns whether to poll the bucket for a newer table. Polling is needed if the table may
    /// have changed without any peer reporting it, and happens at most once per poll interval.
    fn should_poll(&self, table: &Table) -> bool {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let has_news = match &state.reports {
            // If no node hosts partitions, an ingester may have added itself to the table.
            Some(_) if table.hosted().is_empty() => false,
            // A node that seems to be down may have written a new address to the table.
            Some(reports) => all_hosts_live(table, reports, now),
            None => !state.alone,
        };
        let should_poll = !has_news && now >= state.next_bucket_poll;
        if should_poll {
            state.next_bucket_poll = now + bucket_poll_delay();
        }
        should_poll
    }

    /// If this node is the controller, reconciles the table with the latest reports and publishes
    /// any change.
    async fn control(&self) -> Result<bool, RoundError> {
        let Some(table) = self.table() else { return Ok(false) };
        let (own, now) = (self.report(&table), Instant::now());
        let (is_outdated, next) = {
            let mut state = self.state.lock();
            let Some(reports) = &mut state.reports else { return Ok(false) };
            reports.record(own, now);
            reports.prune(&table, now);
            let is_outdated =
                reports.live(&table, now).any(|(_, report)| report.version > table.version);
            (is_outdated, next_table(&table, reports, now, self.clock.now_ms()))
        };
        // If the bucket has lost later versions, the next number may be in use although its object is
        // missing. Wait until the newest version is restored, and find it with a listing.
        if is_outdated {
            let Some(newer) = self.store.newest().await?.filter(|t| t.version > table.version)
            else {
                return Ok(false);
            };
            self.adopt(newer).await?;
            return Ok(true);
        }
        let Some(next) = next else { return Ok(false) };
        if self.store.publish(&next).await? {
            self.adopt(next).await?;
        } else {
            // Another process published this version first.
            self.state.lock().behind = true;
        }
        Ok(true)
    }

    /// Writes this node's current address to the table when it cannot reach a controller. This lets
    /// nodes find each other after all their addresses have changed.
    async fn publish_address(&self, table: &Table, number: u64) -> Result<(), RoundError> {
        let info = &self.info;
        if table.node(number).is_some_and(|node| node.info.address == info.address) {
            return Ok(());
        }
        self.check_for_copy().await?;
        let set_address = |table: &mut Table| {
            table.release_address(&info.address);
            let own = table.nodes.iter_mut().find(|node| node.info.data_dir_id == info.data_dir_id);
            Ok(own.map(|own| own.info = info.clone()).is_some())
        };
        Ok(self.change(set_address).await?)
    }
}

/// Returns the object name of the join request for a data directory.
fn join_request_name(data_dir_id: &str) -> String {
    format!("{JOIN_REQUEST_PREFIX}{data_dir_id}")
}

/// The reason why a round of bucket operations failed.
pub(crate) enum RoundError {
    /// The bucket is unavailable. The round will be retried.
    Bucket(Error),
    /// This process cannot be a member of the cluster.
    Fatal(ClusterError),
}

impl From<Error> for RoundError {
    fn from(error: Error) -> Self {
        match error.kind {
            UNSUPPORTED_FORMAT => Self::Fatal(ClusterError::Refused(error.message)),
            _ => Self::Bucket(error),
        }
    }
}

impl From<ClusterError> for RoundError {
    fn from(error: ClusterError) -> Self {
        Self::Fatal(error)
    }
}
