//! Who sends: the servers that external labels name, what has come of each, and short numbers
//! for the cache.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use varve_model::TenantId;
use varve_wire::v1;
use xxhash_rust::xxh64::xxh64;

use crate::refusal::Refusals;

/// The labels by which the Prometheus Operator, and people, name a server.
const CLUSTER: &str = "cluster";
const PROMETHEUS: &str = "prometheus";

/// Whose samples a series has. All but the tenant may be empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Identity {
    pub(crate) tenant: TenantId,
    pub(crate) cluster: String,
    pub(crate) prometheus: String,
    /// The values of the labels that tell the servers of an HA pair apart.
    pub(crate) replica: String,
}

impl Identity {
    /// That of a series, whose replica labels are taken out.
    pub(crate) fn take(
        tenant: &TenantId,
        pairs: &mut Vec<(&str, &str)>,
        replica_labels: &[String],
    ) -> Self {
        let mut replica = String::new();
        pairs.retain(|(name, value)| {
            let is_replica = replica_labels.iter().any(|label| label == name);
            if is_replica && !value.is_empty() {
                replica.push_str(if replica.is_empty() { "" } else { "/" });
                replica.push_str(value);
            }
            !is_replica
        });
        let value = |name: &str| {
            let found = pairs.iter().find(|(label, _)| *label == name);
            found.map_or("", |(_, value)| value).to_owned()
        };
        let (cluster, prometheus) = (value(CLUSTER), value(PROMETHEUS));
        Self { tenant: tenant.clone(), cluster, prometheus, replica }
    }

    /// What tells it from the other server of its pair; 0 when it is in none.
    pub(crate) fn server(&self) -> u64 {
        if self.replica.is_empty() { 0 } else { xxh64(self.replica.as_bytes(), 0).max(1) }
    }
}

/// A sender and what has come of it since this process started.
pub(crate) struct Sender {
    identity: Identity,
    /// [`Identity::server`].
    pub(crate) server: u64,
    came: Mutex<Came>,
}

/// Times are milliseconds since the epoch.
#[derive(Clone, Debug, Default)]
struct Came {
    samples: u64,
    newest_ms: i64,
    seen_ms: i64,
    refused: BTreeMap<&'static str, u64>,
    last_refusal: String,
}

/// All senders by number. Numbers are never given again.
pub(crate) type Numbered = Arc<Vec<Arc<Sender>>>;

/// The senders of all tenants.
#[derive(Default)]
pub(crate) struct Senders(RwLock<Known>);

#[derive(Default)]
struct Known {
    list: Numbered,
    numbers: HashMap<Identity, u16>,
}

impl Senders {
    /// Those that have a number now.
    pub(crate) fn all(&self) -> Numbered {
        Arc::clone(&self.0.read().list)
    }

    /// The number of a sender; none once there are 65,536 others: its series are not
    /// remembered.
    pub(crate) fn number(&self, identity: &Identity) -> Option<u16> {
        if let Some(number) = self.0.read().numbers.get(identity) {
            return Some(*number);
        }
        let mut known = self.0.write();
        if let Some(number) = known.numbers.get(identity) {
            return Some(*number);
        }
        let number = u16::try_from(known.list.len()).ok()?;
        let (identity, server) = (identity.clone(), identity.server());
        known.numbers.insert(identity.clone(), number);
        let sender = Sender { identity, server, came: Mutex::default() };
        Arc::make_mut(&mut known.list).push(Arc::new(sender));
        Some(number)
    }

    /// Notes what a request has brought.
    pub(crate) fn note(&self, brought: &Brought, refusals: &Refusals, message: &str, now_ms: i64) {
        let all = self.all();
        let most = brought.0.iter().max_by_key(|(_, samples, _)| *samples).map(|(n, ..)| *n);
        for (number, samples, newest) in &brought.0 {
            let Some(sender) = all.get(usize::from(*number)) else { continue };
            let mut came = sender.came.lock();
            came.samples += samples;
            came.newest_ms = came.newest_ms.max(*newest);
            came.seen_ms = came.seen_ms.max(now_ms);
            // Nearly always there is one sender.
            if Some(*number) == most && !refusals.is_empty() {
                for (reason, count) in &refusals.counts {
                    *came.refused.entry(reason.as_str()).or_default() += count;
                }
                message.clone_into(&mut came.last_refusal);
            }
        }
    }

    /// Notes a request of which nothing is taken, as its tenant is over its rate.
    pub(crate) fn note_rate(&self, brought: &Brought, message: &str, now_ms: i64) {
        let all = self.all();
        for (number, samples, _) in &brought.0 {
            let Some(sender) = all.get(usize::from(*number)) else { continue };
            let mut came = sender.came.lock();
            came.seen_ms = came.seen_ms.max(now_ms);
            *came.refused.entry("rate_limited").or_default() += samples;
            message.clone_into(&mut came.last_refusal);
        }
    }

    /// What has come of each since this process started.
    pub(crate) fn shown(&self) -> Vec<v1::Sender> {
        let shown = |sender: &Arc<Sender>| {
            let came = sender.came.lock().clone();
            let Identity { tenant, cluster, prometheus, replica } = sender.identity.clone();
            let refused = came.refused.iter().map(|(reason, n)| ((*reason).to_owned(), *n));
            v1::Sender {
                tenant: tenant.to_string(),
                cluster,
                prometheus,
                replica,
                newest_ms: came.newest_ms,
                seen_ms: came.seen_ms,
                samples: came.samples,
                refused: refused.collect(),
                last_refusal: came.last_refusal,
                ..v1::Sender::default()
            }
        };
        self.all().iter().map(shown).filter(|sender| sender.seen_ms > 0).collect()
    }
}

/// What a request has brought of each sender: its number, samples, and the newest time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Brought(Vec<(u16, u64, i64)>);

impl Brought {
    pub(crate) fn add(&mut self, sender: u16, samples: u64, newest: i64) {
        // Neighbours are of one sender.
        let known = self.0.iter_mut().rev().find(|(number, ..)| *number == sender);
        match known {
            Some((_, all, last)) => (*all, *last) = (*all + samples, newest.max(*last)),
            None => self.0.push((sender, samples, newest)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(labels: &[(&'static str, &'static str)]) -> Identity {
        let replica_labels = ["prometheus_replica".to_owned(), "__replica__".to_owned()];
        let mut labels = labels.to_vec();
        let identity = Identity::take(&TenantId::anonymous(), &mut labels, &replica_labels);
        assert!(
            labels.contains(&("job", "a")) && labels.iter().all(|(n, _)| !n.contains("replica"))
        );
        identity
    }

    #[test]
    fn numbers_run_out_without_harm() {
        let senders = Senders::default();
        let of = |i: usize| Identity { replica: i.to_string(), ..identity(&[("job", "a")]) };
        for i in 0..70_000 {
            assert_eq!(senders.number(&of(i)), u16::try_from(i).ok());
        }
        assert_eq!(senders.number(&of(5)), Some(5));
        assert_eq!(senders.all()[5].server, of(5).server());
    }

    #[test]
    fn external_labels_name_a_sender() {
        assert_eq!(identity(&[("job", "a")]).server(), 0);
        let one = identity(&[
            ("cluster", "c"),
            ("job", "a"),
            ("prometheus", "m/k"),
            ("prometheus_replica", "p-0"),
        ]);
        let shown = [&one.cluster, &one.prometheus, &one.replica].map(String::as_str);
        assert_eq!(shown, ["c", "m/k", "p-0"]);
        let other = identity(&[("job", "a"), ("prometheus_replica", "p-1")]);
        assert!(one.server() != 0 && other.server() != 0 && one.server() != other.server());
        assert_eq!(identity(&[("job", "a"), ("prometheus_replica", "")]).server(), 0);
    }
}
