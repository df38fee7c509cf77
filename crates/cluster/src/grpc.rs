//! The server side of the `Cluster` gRPC service (`proto/varve/v1/cluster.proto`).

use std::pin::pin;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::{Either, select};
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use varve_model::{Error, ErrorKind, format};
use varve_wire::status::status;
use varve_wire::v1;
use varve_wire::v1::cluster_server::Cluster;

use crate::Table;
use crate::admission::{self, Admission};
use crate::checkpoint::{merge_checkpoints, peer_checkpoints};
use crate::clocks::median_offset_ms;
use crate::link::SUSPECT_AFTER;
use crate::member::{Member, Phase};
use crate::peers::with_timeout;
use crate::probe::RELAY_CANDIDATES;
use crate::problems::problem;
use crate::reports::Report;

/// The `Cluster` gRPC service of a member.
#[derive(Clone)]
pub(crate) struct Service(pub(crate) Arc<Member>);

#[async_trait]
impl Cluster for Service {
    async fn hello(
        &self,
        _: Request<v1::HelloRequest>,
    ) -> Result<Response<v1::HelloResponse>, Status> {
        let (data_dir_id, process) = (self.0.info.data_dir_id.clone(), self.0.process.clone());
        Ok(Response::new(v1::HelloResponse { data_dir_id, process, tolerates_floor_gaps: true }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportRequest>,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        self.0.handle_report(request.into_inner()).await.map(Response::new)
    }

    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::ClusterStatus>, Status> {
        Ok(Response::new(self.0.own_status()))
    }

    async fn check_bucket(
        &self,
        _: Request<v1::CheckBucketRequest>,
    ) -> Result<Response<v1::CheckBucketResponse>, Status> {
        self.0.read_bucket().await.map_err(|error| status(error.kind, error.to_string()))?;
        Ok(Response::new(v1::CheckBucketResponse {}))
    }
}

impl Member {
    /// Handles a node's heartbeat report. The response contains the cluster table updates and
    /// checkpoints that the node is missing.
    pub(crate) async fn handle_report(
        &self,
        request: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status> {
        let v1::ReportRequest { to, wants_checkpoints, accepts_deltas, clock_ms, .. } = request;
        let (failure, has_stopped) = (request.failure.clone(), request.has_stopped);
        let can_serve = request.can_serve && !has_stopped && failure.is_empty();
        let report = Report::try_from(request);
        let mut report = report.map_err(|e| status(ErrorKind::Invalid, e.to_string()))?;
        report.clock_offset_ms = clock_ms.saturating_sub(self.clock.now_ms());
        let has_ended = matches!(*self.phase.borrow(), Phase::Ended(_));
        let table = self.table().filter(|table| !has_ended && self.number(table) == Some(to));
        let other = || {
            status(
                ErrorKind::Unavailable,
                format!("another process now uses the address of node {to}"),
            )
        };
        let table = table.ok_or_else(other)?;
        self.check_build(&table, &report, can_serve).await?;
        self.record_serving(&table, &report, can_serve);
        if self.is_isolated() {
            return Err(status(ErrorKind::Unavailable, "the node is isolated"));
        }
        if self.is_bucket_isolated() {
            return Err(status(ErrorKind::Unavailable, "the node cannot reach the bucket"));
        }
        let mut response = v1::ReportResponse { format: format::supported(), ..Default::default() };
        if report.info.format < table.format {
            // The caller stops when it reads the table's format. It may be unable to parse deltas.
            response.table = table.encode();
            return Ok(response);
        }
        if accepts_deltas {
            response.deltas = self.state.lock().deltas.since(report.version);
        }
        if report.version < table.version && response.deltas.is_empty() {
            response.table = table.encode();
        }
        let is_controller = {
            let mut state = self.state.lock();
            state.behind |= report.version > table.version;
            response.controller = state.controller;
            if state.reports.is_some() {
                response.oldest_ms.clone_from(&state.oldest);
            }
            if let Some(node) = table.node_of(&report.info.data_dir_id).map(|node| node.number) {
                state.failures.retain(|other, _| *other != node && table.node(*other).is_some());
                if !failure.is_empty() {
                    state.failures.insert(node, failure);
                }
                let stopped = &mut state.stopped_workers;
                stopped.retain(|other| *other != node && table.node(*other).is_some());
                stopped.extend(has_stopped.then_some(node));
                response.stopped_workers = stopped.iter().copied().collect();
                let known = &mut state.checkpoints;
                merge_checkpoints(known, [(node, report.checkpoint_ms)]);
                response.checkpoint_ms = known[&node];
                if wants_checkpoints {
                    let peers = peer_checkpoints(known, &table, node);
                    response.checkpoints_ms = peers.into_iter().collect();
                }
            }
            state.reports.is_some()
        };
        // Ignore the report of a removed node. The table in the response notifies it of its
        // removal.
        let is_former = report.node != 0 && table.node_of(&report.info.data_dir_id).is_none();
        if is_controller && !is_former {
            // Recording the report would admit the caller, and move partitions to it.
            if self.store.is_single_writer() && table.node_of(&report.info.data_dir_id).is_none() {
                response.join_conflict = Some(problem(
                    "the running server has bucket.client.single_writer set, so it admits no other",
                    "this process cannot join the cluster",
                    "stop this process, or use an object store that supports create-if-absent",
                ));
                return Ok(response);
            }
            if let Some(address) = self.find_original(&report).await {
                response.duplicate_address = address;
                return Ok(response);
            }
            // The caller's data directory was restored from a backup. Ignore its report until it
            // has detected the restore from this response.
            if response.checkpoint_ms > report.checkpoint_ms {
                return Ok(response);
            }
            if !self.is_address_verified(&table, &report) {
                self.verify_address(&report).await?;
                let bucket = |e: Error| {
                    status(e.kind, format!("the controller failed to access the bucket: {e}"))
                };
                let is_new = table.node_of(&report.info.data_dir_id).is_none();
                if is_new && !self.has_join_request(&report).await.map_err(bucket)? {
                    response.has_other_bucket = true;
                    return Ok(response);
                }
            }
            if let Some(reports) = &mut self.state.lock().reports {
                let now = Instant::now();
                reports.record(report.clone(), now);
                let median = median_offset_ms(&table, reports, now);
                response.clock_offset_ms = report.clock_offset_ms.saturating_sub(median);
                if table.node_of(&report.info.data_dir_id).is_none()
                    && let Admission::Conflict(conflict) =
                        admission::decide(&table, reports, &report, now)
                {
                    response.join_conflict = Some(conflict);
                }
            }
        }
        Ok(response)
    }

    /// Detects a copied data directory. Returns the address of another running process that has
    /// already reported the same data directory ID as the caller.
    async fn find_original(&self, report: &Report) -> Option<String> {
        let first = {
            let state = self.state.lock();
            state.reports.as_ref()?.of(&report.info.data_dir_id, Instant::now())?.clone()
        };
        if first.process == report.process {
            return None;
        }
        let other = with_timeout(self.peers.hello(&first.info.address)).await.ok()?;
        (other.process == first.process).then(|| first.info.address.to_string())
    }

    /// Returns whether the caller's advertised address has already been verified.
    fn is_address_verified(&self, table: &Table, report: &Report) -> bool {
        let address = &report.info.address;
        table.node_of(&report.info.data_dir_id).is_some_and(|n| n.info.address == *address)
            || self.state.lock().reports.as_ref().is_some_and(|reports| {
                let last = reports.of(&report.info.data_dir_id, Instant::now());
                last.is_some_and(|l| l.process == report.process && l.info.address == *address)
            })
    }

    /// Verifies that the caller is reachable at its advertised address, either directly or through
    /// another node.
    async fn verify_address(&self, report: &Report) -> Result<(), Status> {
        let address = &report.info.address;
        let refused = |cause: String| {
            let text = format!(
                "the process cannot be reached at its advertised address {address} (setting \
                 server.advertise_address): {cause}"
            );
            status(ErrorKind::Execution, text)
        };
        let direct = pin!(async {
            match with_timeout(self.peers.hello(address)).await {
                Ok(other) if other.process == report.process => Ok(()),
                Ok(_) => Err("a different process is listening at that address".to_owned()),
                Err(error) => Err(error.message().to_owned()),
            }
        });
        // The caller's report would time out before a second attempt.
        let relayed = pin!(async {
            let found = self.find_relay(address, None, RELAY_CANDIDATES, SUSPECT_AFTER).await;
            found.is_some_and(|(_, other)| other.process == report.process)
        });
        match select(direct, relayed).await {
            Either::Left((Ok(()), _)) | Either::Right((true, _)) => Ok(()),
            Either::Left((Err(cause), relayed)) => {
                relayed.await.then_some(()).ok_or_else(|| refused(cause))
            }
            Either::Right((false, direct)) => direct.await.map_err(refused),
        }
    }
}
