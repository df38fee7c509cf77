//! A view of the table by server: the replicas and shards that share `cluster` and `prometheus`.

use std::collections::{BTreeMap, BTreeSet};

use varve_service::LabelOrigin;

use super::{SenderId, SenderTable};

/// One replica or shard of a server.
pub(crate) struct Replica {
    pub(crate) name: String,
    pub(crate) is_down: bool,
    /// Whether the sender is down, and other senders deliver its series.
    pub(crate) is_replaced: bool,
    /// Whether the sender is known to be more than a job that runs occasionally.
    pub(crate) is_continuous: bool,
    /// The time of the first write request, or 0 if it is unknown.
    pub(crate) first_ms: i64,
    /// The timestamp up to which this sender has sent most of its series.
    pub(crate) sent_until_ms: i64,
}

impl SenderTable {
    /// Returns the replicas of each identified server, by [`SenderId::without_replica`].
    pub(crate) fn servers(&self) -> BTreeMap<SenderId, Vec<Replica>> {
        let mut servers = BTreeMap::<_, Vec<_>>::new();
        for (id, sender) in self.senders.iter().filter(|(id, _)| id.is_identified()) {
            let replicas = servers.entry(id.without_replica()).or_default();
            replicas.extend(sender.is_sender().then(|| Replica {
                name: id.replica.clone(),
                is_down: self.is_down(sender),
                is_replaced: sender.delivery.is_replaced,
                is_continuous: !id.prometheus.is_empty()
                    || sender.origin == Some(LabelOrigin::Scraper)
                    || sender.is_long_lived(),
                first_ms: sender.first_ms,
                sent_until_ms: sender.delivery.own_missing_ms.min(sender.newest_ms),
            }));
        }
        servers
    }

    /// Returns the IDs of the sampled series of each running replica of `server`. A replica that lacks
    /// one of these IDs does not send that series.
    pub(crate) fn sampled_series(&self, server: &SenderId) -> Vec<BTreeSet<u64>> {
        let replicas = self
            .senders
            .range(server..)
            .take_while(|(id, _)| (&id.tenant, id.server()) == (&server.tenant, server.server()));
        let running =
            replicas.filter(|(id, sender)| !id.replica.is_empty() && !self.is_down(sender));
        let samples: Vec<_> = running.map(|(_, sender)| &sender.sample).collect();
        let level = samples.iter().map(|sample| sample.level).max().unwrap_or(0);
        let ids = samples.iter().map(|sample| sample.expected(self.timing).map(|(id, _)| id));
        ids.map(|ids| ids.filter(|id| id.trailing_zeros() >= level).collect()).collect()
    }
}
