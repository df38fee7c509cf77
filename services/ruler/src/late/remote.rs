//! Adds the senders of federated Varve clusters to the progress of the local senders.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::join;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use tokio::sync::watch;
use varve_model::{Error, TenantId};
use varve_service::{
    Location, MemberLabel, Progress, RemoteProgress, SenderProgress, TenantProgress,
};

use super::writer::PROMETHEUS_LABEL;
use crate::for_each::CLUSTER_LABEL;
use crate::group::Shared;

/// Maximum number of tenants whose progress is requested concurrently.
const TENANT_CONCURRENCY: usize = 32;

/// The response of each cluster that is in use and its time, by the name of the cluster.
type Reports = BTreeMap<Option<String>, (RemoteProgress, i64)>;

/// The progress of the senders of all clusters.
pub(crate) struct FederatedProgress {
    local: watch::Receiver<Option<Arc<Progress>>>,
    local_location: Location,
    /// The reports for each tenant that rules read.
    remote: Mutex<BTreeMap<TenantId, Reports>>,
    all: watch::Sender<Option<Arc<Progress>>>,
}

impl FederatedProgress {
    pub(crate) fn new(
        local: watch::Receiver<Option<Arc<Progress>>>,
        local_label: MemberLabel,
    ) -> Self {
        let local_location = Location { label: local_label, ..Location::default() };
        Self { local, local_location, remote: Mutex::default(), all: watch::Sender::new(None) }
    }

    /// Subscribes to the progress, which is `None` until the local progress is known.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Progress>>> {
        self.all.subscribe()
    }

    /// Sets the tenants whose remote senders are followed. On return, the progress includes them.
    pub(crate) async fn follow(&self, shared: &Shared, mut tenants: BTreeSet<TenantId>) {
        self.remote.lock().retain(|tenant, _| tenants.remove(tenant));
        self.remote.lock().extend(tenants.iter().map(|tenant| (tenant.clone(), Reports::new())));
        self.poll(shared, tenants).await;
    }

    /// Polls the remote clusters as often as the local progress changes. A slow cluster does not delay
    /// the local progress.
    pub(crate) async fn run(&self, shared: &Shared) {
        let (mut updates, mut ticks) = (self.local.clone(), self.local.clone());
        let publish = async {
            self.publish(shared);
            while updates.changed().await.is_ok() {
                self.publish(shared);
            }
        };
        let poll = async {
            while ticks.changed().await.is_ok() {
                let tenants = self.remote.lock().keys().cloned().collect();
                self.poll(shared, tenants).await;
            }
        };
        join(publish, poll).await;
    }

    async fn poll(&self, shared: &Shared, tenants: BTreeSet<TenantId>) {
        let poll = |tenant: TenantId| async move {
            let responses = shared.storage.querier.remote_progress(&tenant).await;
            let (now, mut remote) = (shared.clock.now_ms(), self.remote.lock());
            let Some(reports) = remote.get_mut(&tenant) else { return };
            for response in responses {
                // A reachable cluster that fails this request keeps its last report for a short time,
                // and then counts as a source without progress.
                let previous = reports.get(&response.location.remote);
                if let Some(error) = failure(&response)
                    && previous.is_none_or(|(old, _)| failure(old).is_none())
                {
                    if previous.is_some_and(|(_, at)| now - at <= shared.down_after / 10) {
                        continue;
                    }
                    tracing::warn!(%tenant, %error, "failed to read the progress of remote senders, rules do not wait for them");
                }
                reports.insert(response.location.remote.clone(), (response, now));
            }
        };
        if !tenants.is_empty() {
            stream::iter(tenants).for_each_concurrent(TENANT_CONCURRENCY, poll).await;
            self.publish(shared);
        }
    }

    fn publish(&self, shared: &Shared) {
        let remote = self.remote.lock();
        let Some(local) = self.local.borrow().clone() else { return };
        let mut all = Progress { valid_until_ms: local.valid_until_ms, tenants: BTreeMap::new() };
        for (tenant, progress) in &local.tenants {
            add(all.tenants.entry(tenant.clone()).or_default(), progress, &self.local_location);
        }
        for (tenant, reports) in &*remote {
            let into = all.tenants.entry(tenant.clone()).or_default();
            for (RemoteProgress { location, progress, is_unreachable }, _) in reports.values() {
                match progress {
                    Ok(progress) => add(into, progress, location),
                    Err(error) if *is_unreachable => {
                        into.unreachable.push((location.clone(), error.clone()));
                    }
                    Err(_) => {}
                }
            }
            into.senders.sort_by(|a, b| a.cluster.cmp(&b.cluster));
            let clusters = into.senders.chunk_by(|a, b| a.cluster == b.cluster);
            into.senders =
                clusters.flat_map(|cluster| reconcile(cluster, shared.down_after)).collect();
        }
        self.all.send_replace(Some(Arc::new(all)));
    }
}

/// Returns the error of a cluster that is reachable, but has not returned its progress.
fn failure(response: &RemoteProgress) -> Option<&Error> {
    response.progress.as_ref().err().filter(|_| !response.is_unreachable)
}

/// Adds the progress of one Varve cluster, with the labels that queries see.
fn add(all: &mut TenantProgress, progress: &TenantProgress, location: &Location) {
    let TenantProgress { senders, stale, forgotten, independent, unreachable: _ } =
        progress.clone();
    let value_of = |label: &str| {
        location.label.clone().filter(|(name, _)| name == label).map(|(_, value)| value)
    };
    for mut sender in senders {
        sender.cluster = value_of(CLUSTER_LABEL).unwrap_or(sender.cluster);
        sender.prometheus = value_of(PROMETHEUS_LABEL).unwrap_or(sender.prometheus);
        sender.location.clone_from(location);
        sender.name.extend(location.remote.iter().map(|name| format!(" in federated {name}")));
        all.senders.push(sender);
    }
    if value_of(CLUSTER_LABEL).is_none() {
        all.stale.extend(stale);
        all.forgotten.extend(forgotten);
        all.independent.extend(independent);
    }
}

/// Corrects the senders with one `cluster` label, which each location has compared only with its own.
///
/// A sender is not stalled if another one is on time, or is ahead by more than `down_after` milliseconds.
/// If both have the same labels, they are copies or shards, so only the stored series show what is late.
fn reconcile(cluster: &[SenderProgress], down_after: i64) -> impl Iterator<Item = SenderProgress> {
    cluster.iter().map(move |own| {
        let is_ahead = |other: &&SenderProgress| {
            let lead_ms = other.reached_ms.saturating_sub(own.reached_ms);
            !other.is_auxiliary && lead_ms > if other.is_overdue { down_after } else { 0 }
        };
        let mut sender = own.clone();
        for other in cluster.iter().filter(is_ahead).filter(|_| own.is_stalled) {
            (sender.is_stalled, sender.stalled_ms) = (false, 0);
            sender.is_partial |= (&other.location.label, &other.prometheus)
                == (&own.location.label, &own.prometheus);
        }
        sender
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a sender that has delivered `reached_ms`. It is on time at 1,000.
    fn sender(store: &str, region: &str, reached_ms: i64) -> SenderProgress {
        let label = Some(("region".to_owned(), region.to_owned()));
        let (location, is_overdue) = (
            Location { remote: Some(store.to_owned()), label, is_shared: false },
            reached_ms < 1_000,
        );
        SenderProgress {
            location,
            reached_ms,
            missing_ms: reached_ms,
            is_overdue,
            is_stalled: is_overdue,
            ..SenderProgress::default()
        }
    }

    #[test]
    fn cluster_is_stalled_only_if_no_location_is_ahead() {
        for (other, is_stalled, is_partial) in [
            (sender("b", "us", 1_000), false, false),
            (sender("b", "us", 700), false, false),
            (sender("b", "us", 550), true, false),
            (sender("b", "eu", 1_000), false, true),
        ] {
            let cluster = [sender("a", "eu", 500), other];
            let actual: Vec<_> = reconcile(&cluster, 100).collect();
            let expected = [
                SenderProgress { is_stalled, is_partial, ..cluster[0].clone() },
                cluster[1].clone(),
            ];
            assert_eq!(actual, expected, "{cluster:?}");
        }
    }
}
