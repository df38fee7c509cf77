//! What other nodes ask: `proto/varve/v1/cluster.proto`.

use std::sync::Arc;

use async_trait::async_trait;
use tokio::time::Instant;
use tonic::{Request, Response, Status};
use varve_model::{Error, ErrorKind};
use varve_wire::status::status;
use varve_wire::v1;
use varve_wire::v1::cluster_server::Cluster;

use crate::Table;
use crate::checkpoint::{learn, of_neighbours};
use crate::member::{Member, Phase};
use crate::peers::soon;
use crate::reports::Report;

/// The gRPC service of a member.
#[derive(Clone)]
pub(crate) struct Service(pub(crate) Arc<Member>);

#[async_trait]
impl Cluster for Service {
    async fn hello(
        &self,
        _: Request<v1::HelloRequest>,
    ) -> Result<Response<v1::HelloResponse>, Status> {
        let (folder, process) = (self.0.info.folder.clone(), self.0.process.clone());
        Ok(Response::new(v1::HelloResponse { folder, process }))
    }

    async fn report(
        &self,
        request: Request<v1::ReportRequest>,
    ) -> Result<Response<v1::ReportResponse>, Status> {
        self.0.take_report(request.into_inner()).await.map(Response::new)
    }

    async fn status(
        &self,
        _: Request<v1::StatusRequest>,
    ) -> Result<Response<v1::ClusterStatus>, Status> {
        Ok(Response::new(self.0.own_status()))
    }
}

impl Member {
    /// Takes a report, and answers with what the caller does not know yet.
    pub(crate) async fn take_report(
        &self,
        request: v1::ReportRequest,
    ) -> Result<v1::ReportResponse, Status> {
        let v1::ReportRequest { to, asks_checkpoints, takes_deltas, .. } = request;
        let failure = request.failure.clone();
        let said = Report::try_from(request);
        let said = said.map_err(|e| status(ErrorKind::Invalid, e.to_string()))?;
        let has_ended = matches!(*self.phase.borrow(), Phase::Ended(_));
        let table = self.table().filter(|table| !has_ended && self.number(table) == Some(to));
        let other = || status(ErrorKind::Unavailable, format!("node {to} is not here"));
        let table = table.ok_or_else(other)?;
        let mut response = v1::ReportResponse::default();
        if takes_deltas {
            response.deltas = self.state.lock().deltas.since(said.version);
        }
        if said.version < table.version && response.deltas.is_empty() {
            response.table = table.encode();
        }
        let is_controller = {
            let mut state = self.state.lock();
            state.behind |= said.version > table.version;
            response.controller = state.controller;
            if state.reports.is_some() {
                response.oldest_ms.clone_from(&state.oldest);
            }
            if let Some(node) = table.node_of(&said.info.folder).map(|node| node.number) {
                state.failures.retain(|other, _| *other != node && table.node(*other).is_some());
                if !failure.is_empty() {
                    state.failures.insert(node, failure);
                }
                let known = &mut state.checkpoints;
                learn(known, [(node, said.checkpoint_ms)]);
                response.checkpoint_ms = known[&node];
                if asks_checkpoints {
                    let neighbours = of_neighbours(known, &table, node);
                    response.checkpoints_ms = neighbours.into_iter().collect();
                }
            }
            state.reports.is_some()
        };
        // A process that was a node and is none any more learns that by the table.
        let is_former = said.node != 0 && table.node_of(&said.info.folder).is_none();
        if is_controller && !is_former {
            if let Some(address) = self.find_original(&said).await {
                response.copied_at = address;
                return Ok(response);
            }
            // Its folder was brought back from a backup, and it does not know yet.
            if response.checkpoint_ms > said.checkpoint_ms {
                return Ok(response);
            }
            if !self.is_known(&table, &said) {
                self.call_back(&said).await?;
                let bucket = |e: Error| status(e.kind, format!("its bucket: {e}"));
                let is_new = table.node_of(&said.info.folder).is_none();
                if is_new && !self.has_applied(&said).await.map_err(bucket)? {
                    response.has_other_bucket = true;
                    return Ok(response);
                }
            }
            if let Some(reports) = &mut self.state.lock().reports {
                reports.record(said, Instant::now());
            }
        }
        Ok(response)
    }

    /// The address of another process that works with a copy of the caller's data
    /// folder and was here first.
    async fn find_original(&self, said: &Report) -> Option<String> {
        let first = {
            let state = self.state.lock();
            state.reports.as_ref()?.of(&said.info.folder, Instant::now())?.clone()
        };
        if first.process == said.process {
            return None;
        }
        let other = soon(self.peers.hello(&first.info.address)).await.ok()?;
        (other.process == first.process).then(|| first.info.address.to_string())
    }

    /// Whether it is known that the caller is where it says.
    fn is_known(&self, table: &Table, said: &Report) -> bool {
        let address = &said.info.address;
        table.node_of(&said.info.folder).is_some_and(|n| n.info.address == *address)
            || self.state.lock().reports.as_ref().is_some_and(|reports| {
                let last = reports.of(&said.info.folder, Instant::now());
                last.is_some_and(|l| l.process == said.process && l.info.address == *address)
            })
    }

    /// Makes sure that the caller is where it says.
    async fn call_back(&self, said: &Report) -> Result<(), Status> {
        let address = &said.info.address;
        let refused = |why: String| {
            let text = format!(
                "the process that reports as {address} cannot be reached there (setting server.advertise): {why}"
            );
            status(ErrorKind::Execution, text)
        };
        match soon(self.peers.hello(address)).await {
            Ok(other) if other.process == said.process => Ok(()),
            Ok(_) => Err(refused("another process answers".to_owned())),
            Err(error) => Err(refused(error.message().to_owned())),
        }
    }

    /// Marks a node as leaving, or as staying.
    pub(crate) async fn drain(&self, number: u64, cancel: bool) -> Result<(), Error> {
        let mark = |table: &mut Table| {
            let node = table.nodes.iter_mut().find(|node| node.number == number);
            let node = node.ok_or_else(|| unknown(number))?;
            let changes = node.leaving == cancel;
            node.leaving = !cancel;
            Ok(changes)
        };
        self.change(mark).await
    }

    /// Gives a node up that does not answer.
    pub(crate) async fn forget(&self, number: u64) -> Result<(), Error> {
        let newest = self.store.newest().await?;
        let node = newest.as_ref().and_then(|table| table.node(number));
        let node = node.ok_or_else(|| unknown(number))?;
        let address = &node.info.address;
        let answers = soon(self.peers.hello(address)).await;
        if answers.is_ok_and(|other| other.folder == node.info.folder) {
            let text = format!(
                "node {number} answers at {address}: drain it, so that nothing is lost, or stop it first"
            );
            return Err(Error::new(ErrorKind::Execution, text));
        }
        let status = self.status().await;
        let said = status.nodes.iter().find(|node| node.node == number);
        let oldest = match said.map_or(i64::MIN, |said| said.oldest_ms) {
            // It may have been the only one.
            i64::MIN => self.signed_oldest(number).await,
            oldest => oldest,
        };
        let now = self.clock.now_ms();
        let give_up = |table: &mut Table| {
            let is_there = table.node(number).is_some();
            table.give_up(number, Some(oldest), now);
            Ok(is_there)
        };
        self.change(give_up).await
    }
}

fn unknown(node: u64) -> Error {
    Error::new(ErrorKind::NotFound, format!("the cluster has no node {node}"))
}
