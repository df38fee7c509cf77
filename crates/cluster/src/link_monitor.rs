//! Probes the links to all other nodes, and routes calls around a broken link.
//!
//! A link is broken if its target responds through a relay, but neither on the link's connection
//! nor on a new one. A target that is merely slow or stopped fails that test, so its calls are not
//! disturbed. See docs/design/replication.md.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;
use varve_wire::v1::ClusterProblem;

use crate::link::SUSPECT_AFTER;
use crate::member::Member;
use crate::probe::{RELAY_CANDIDATES, is_refused};
use crate::problems::problem;
use crate::route::Route;
use crate::{Address, Link};

/// Interval between the probes of a link that is in use, relayed or silent.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Additional time between the probes of any other link.
const IDLE_PROBE_DELAY: Duration = Duration::from_secs(5);
/// Timeout for the probe of the current route.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for the probe of a route that may replace the current route.
const CANDIDATE_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum time for which a working relay is used. It limits the pauses that a flapping link causes.
const MIN_RELAY_TIME: Duration = Duration::from_secs(10);
/// Time after which a link without any route is reported, unless its target is down. The controller
/// needs less time to detect that a node is down.
const REPORT_AFTER: Duration = Duration::from_secs(10);

/// Monitors the link to each other node in the table, for as long as the process runs.
pub(crate) async fn monitor_links(member: &Arc<Member>) {
    let mut monitors: HashMap<Address, AbortOnDropHandle<()>> = HashMap::new();
    loop {
        let mut former = std::mem::take(&mut monitors);
        for target in member.peer_addresses() {
            let Ok(link) = member.pool.link(&target) else { continue };
            let monitor = former.remove(&target).unwrap_or_else(|| {
                let (member, target) = (Arc::clone(member), target.clone());
                AbortOnDropHandle::new(varve_runtime::spawn(
                    LinkMonitor { member, target, link }.run(),
                ))
            });
            monitors.insert(target, monitor);
        }
        drop(former);
        sleep(PROBE_INTERVAL).await;
    }
}

impl Member {
    /// Returns one problem for each broken link from this node.
    pub(crate) fn link_problems(&self) -> Vec<ClusterProblem> {
        let peers = self.peer_addresses();
        peers.iter().filter_map(|peer| self.pool.existing_link(peer)?.problem()).collect()
    }
}

/// The process that has responded to a probe.
#[derive(PartialEq)]
enum Responder {
    Target,
    /// Another process of the cluster. A cached DNS record can lead to a process that has taken over
    /// the target's former IP address.
    Other,
    Absent,
}

/// The task that maintains the route of one link.
struct LinkMonitor {
    member: Arc<Member>,
    target: Address,
    link: Link,
}

impl LinkMonitor {
    async fn run(self) {
        // The last time at which the target was not expected to respond. A process that has not
        // joined cannot know which nodes are running, and reports only why it cannot join.
        let mut down_at = Instant::now();
        loop {
            self.check_route().await;
            let silence = self.link.silence();
            if !silence.is_zero() && (self.member.is_waiting() || self.is_target_down()) {
                down_at = Instant::now();
            }
            self.link.set_problem(self.problem(silence.min(down_at.elapsed()) >= REPORT_AFTER));
            sleep(PROBE_INTERVAL).await;
            if silence.is_zero() && self.link.route().relay().is_none() {
                let _ = timeout(IDLE_PROBE_DELAY, self.link.wait_until_used()).await;
            }
        }
    }

    /// Probes the current route once, and switches to a better route if there is one.
    async fn check_route(&self) {
        let route = self.link.route();
        self.link.record_probe();
        let responder = tokio::select! {
            biased;
            responder = self.identify(&route, PROBE_TIMEOUT) => responder,
            detour = self.wait_for_detour(&route) => return self.switch_to(detour),
        };
        match responder {
            Responder::Target => self.link.record_response(),
            Responder::Other => return self.reconnect(),
            Responder::Absent => return self.replace_failed(&route).await,
        }
        if route.relay().is_some()
            && route.age() >= MIN_RELAY_TIME
            && let Some(direct) = self.connect(&self.target)
            && self.probe(&direct, CANDIDATE_TIMEOUT).await
        {
            self.switch_to(direct);
        }
    }

    /// Replaces the link's connection, so that the target's host name is resolved again.
    fn reconnect(&self) {
        if let Some(direct) = self.connect(&self.target) {
            self.link.switch_to(direct);
        }
    }

    /// Looks for a replacement of a route that has failed its probe.
    async fn replace_failed(&self, route: &Arc<Route>) {
        if let Some(detour) = self.find_detour(route).await {
            return self.switch_to(detour);
        }
        let Some(direct) = self.connect(&self.target) else { return };
        let response = self.member.probe(&direct, PROBE_TIMEOUT).await;
        self.link.set_refused(response.as_ref().is_err_and(is_refused));
        if response.is_ok() {
            self.link.record_response();
            // After an outage, TCP can take long to resume an old connection.
            if !self.probe(route, SUSPECT_AFTER).await {
                self.switch_to(direct);
            }
        } else if route.relay().is_some() {
            // A relay that is shutting down waits for the end of the streams that it forwards.
            self.link.switch_to(direct);
        }
    }

    /// Looks for a detour for as long as the probe of `route` is overdue.
    async fn wait_for_detour(&self, route: &Route) -> Arc<Route> {
        loop {
            sleep(SUSPECT_AFTER).await;
            if let Some(detour) = self.find_detour(route).await {
                return detour;
            }
        }
    }

    /// Returns a route through a relay that `route` does not use, if the target responds through
    /// that relay but not on a new direct connection.
    async fn find_detour(&self, route: &Route) -> Option<Arc<Route>> {
        // A target that stays silent is probably down, and all nodes probe it.
        let count = if self.link.silence() < PROBE_TIMEOUT { RELAY_CANDIDATES } else { 1 };
        let found = self.member.find_relay(&self.target, route.relay(), count, CANDIDATE_TIMEOUT);
        let (relay, _) = found.await?;
        let direct = self.connect(&self.target)?;
        if self.probe(&direct, SUSPECT_AFTER).await {
            return None;
        }
        // Relayed calls get a connection of their own. If the target hangs, they would otherwise
        // use up the flow control window of the calls to the relay itself.
        Some(Arc::new(self.connect(&relay)?.extended(&relay, &self.target)))
    }

    /// Returns whether the target responds on `route` within `limit`.
    async fn probe(&self, route: &Arc<Route>, limit: Duration) -> bool {
        self.identify(route, limit).await == Responder::Target
    }

    /// Returns which process responds on `route` within `limit`.
    async fn identify(&self, route: &Arc<Route>, limit: Duration) -> Responder {
        let Ok(response) = self.member.probe(route, limit).await else { return Responder::Absent };
        let table = self.member.table();
        let mut nodes = table.iter().flat_map(|table| &table.nodes);
        match nodes.find(|node| node.info.address == self.target) {
            Some(node) if node.info.data_dir_id != response.data_dir_id => Responder::Other,
            _ => Responder::Target,
        }
    }

    /// Returns a direct route with a new connection.
    fn connect(&self, address: &Address) -> Option<Arc<Route>> {
        self.member.pool.connect(address).ok()
    }

    /// Switches to a route on which the target has responded.
    fn switch_to(&self, route: Arc<Route>) {
        let node = &self.target;
        match route.relay() {
            Some(relay) => {
                tracing::warn!(%node, %relay, "failed to connect to a node, relaying calls");
            }
            None => tracing::info!(%node, "restored the direct connection to a node"),
        }
        self.link.record_response();
        self.link.switch_to(route);
    }

    /// Returns whether the controller considers the target down.
    fn is_target_down(&self) -> bool {
        let state = self.member.state.lock();
        let mut nodes = state.table.iter().flat_map(|table| &table.nodes);
        let target = nodes.find(|node| node.info.address == self.target).map(|node| node.number);
        target.is_none_or(|node| node != state.controller && state.oldest.contains_key(&node))
    }

    /// Returns the problem to report if the link is relayed, or if it `has_no_route`.
    fn problem(&self, has_no_route: bool) -> Option<ClusterProblem> {
        let route = self.link.route();
        let (detour, impact) = match route.relay() {
            Some(relay) => (format!(", so the node at {relay} relays its calls"), ""),
            None if has_no_route => {
                (String::new(), "writes and queries that need both nodes may fail")
            }
            None => return None,
        };
        let (table, address) = (self.member.table()?, &self.target);
        let target = table.nodes.iter().find(|node| node.info.address == *address)?.label();
        let own = self.member.label();
        let summary = format!("{own} cannot connect to {target} at {address}{detour}");
        let remedy = "check the network, the firewall rules and DNS between the two nodes";
        let group = "links between nodes are broken".to_owned();
        Some(ClusterProblem {
            group,
            runbook: "VarveLinkBroken".to_owned(),
            ..problem(summary, impact, remedy)
        })
    }
}
