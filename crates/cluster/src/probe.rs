//! Checks whether a process responds, either on a given route or through other nodes.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt, TryFutureExt, select_ok};
use tokio::time::timeout;
use tonic::Status;
use varve_runtime::random_bytes;
use varve_wire::v1::cluster_client::ClusterClient;
use varve_wire::v1::{HelloRequest, HelloResponse};

use crate::link::SUSPECT_AFTER;
use crate::member::Member;
use crate::route::Route;
use crate::{Address, Channel, Link};

/// The number of relays that are probed at once, so that one or two of them may fail.
pub(crate) const RELAY_CANDIDATES: usize = 3;

impl Member {
    /// Identifies the process at the end of `route`. Fails if there is no response within `limit`.
    pub(crate) fn probe(
        &self,
        route: &Arc<Route>,
        limit: Duration,
    ) -> BoxFuture<'static, Result<HelloResponse, Status>> {
        let channel = Channel::new(Link::new(Arc::clone(route)), self.pool.credentials().clone());
        let mut client = ClusterClient::new(channel);
        Box::pin(async move {
            let response = timeout(limit, client.hello(HelloRequest {})).await;
            let response = response.map_err(|_| Status::unavailable("the probe timed out"))?;
            response.map(tonic::Response::into_inner)
        })
    }

    /// Probes `target` through up to `count` random nodes to which this node has a working direct
    /// link. Returns the first relay that delivers a response within `limit`, and that response.
    pub(crate) async fn find_relay(
        &self,
        target: &Address,
        excluded: Option<&Address>,
        count: usize,
        limit: Duration,
    ) -> Option<(Address, HelloResponse)> {
        let candidate = |relay: Address| {
            let link = self.pool.existing_link(&relay)?;
            let route = link.route();
            let is_usable = route.relay().is_none() && link.silence() < SUSPECT_AFTER;
            (is_usable && relay != *target && Some(&relay) != excluded).then_some((relay, route))
        };
        let mut relays: Vec<_> = self.peer_addresses().into_iter().filter_map(candidate).collect();
        if relays.is_empty() {
            return None;
        }
        relays.sort_by_cached_key(|_| random_bytes::<4>());
        let mut probes = Vec::new();
        for (relay, route) in relays.into_iter().take(count) {
            let probe = self.probe(&Arc::new(route.extended(&relay, target)), limit);
            probes.push(probe.map_ok(move |response| (relay, response)).boxed());
        }
        select_ok(probes).await.ok().map(|(found, _)| found)
    }

    /// Returns the addresses of the other nodes in the table.
    pub(crate) fn peer_addresses(&self) -> Vec<Address> {
        let Some(table) = self.table() else { return Vec::new() };
        let others = table.nodes.iter().filter(|n| n.info.data_dir_id != self.info.data_dir_id);
        let addresses = others.map(|node| node.info.address.clone());
        addresses.filter(|address| !self.pool.is_own(address)).collect()
    }
}

/// Returns whether a probe has failed because its connection was refused.
pub(crate) fn is_refused(status: &Status) -> bool {
    std::iter::successors(status.source(), |&cause| cause.source())
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused)
}
