//! Watches who writes to the cluster: one of the rulers asks all distributors, and tells when
//! a sender falls silent. What it knows lies in the bucket, for the next one that watches.

mod duty;
mod grown;
mod mixed;
mod silent;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, Labels, TenantId};
use varve_wire::v1;

use crate::Config;
use crate::alerts::{self, Alert, Alerts, Durations, Found};
use crate::metrics::SenderMetrics;

/// One that is silent for so long is forgotten.
const FORGET_AFTER: i64 = 7 * 86_400_000;
/// How often what is known is saved although nobody has come or gone.
const SAVE_EVERY: i64 = 5 * 60_000;
/// The most bytes of what is saved.
const MAX_BYTES: u64 = 64 << 20;

/// What finds the series for which an alert about senders fires, for people who want to look
/// themselves: the alert is made of what distributors tell, or compares more than this does.
pub(crate) fn expr(alert: &str, config: &Config) -> String {
    let came =
        |within: &str| format!("count by (cluster, prometheus) (present_over_time(up[{within}]))");
    match alert {
        mixed::ALERT => mixed::SHOWN.to_owned(),
        grown::ALERT => grown::shown(config.flood_series),
        _ => format!("{} unless {}", came("7d"), came(&config.silent_after.to_string())),
    }
}

/// A sender by its external labels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Identity {
    tenant: String,
    cluster: String,
    prometheus: String,
    replica: String,
}

impl Identity {
    /// As metrics have it.
    fn values(&self) -> [&str; 4] {
        [&self.tenant, &self.cluster, &self.prometheus, &self.replica]
    }

    fn of(sender: &v1::Sender) -> Self {
        let v1::Sender { tenant, cluster, prometheus, replica, .. } = sender.clone();
        Self { tenant, cluster, prometheus, replica }
    }
}

/// What has come of a sender, over all distributors and their restarts.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Came {
    newest_ms: i64,
    seen_ms: i64,
    samples: u64,
    refused: BTreeMap<String, u64>,
    last_refusal: String,
    #[serde(skip)]
    rate: f64,
}

/// Alerts that queries have found, by tenant.
type FoundOf = BTreeMap<String, BTreeMap<Labels, Found>>;

/// What is saved.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    /// When it was.
    saved_ms: i64,
    senders: Vec<(Identity, Came)>,
    alerts: BTreeMap<String, Vec<Alert>>,
    forgotten: Vec<(Identity, i64)>,
}

/// What the watching ruler knows.
pub(crate) struct Watch {
    /// Since when it watches, and until when another did: between, nobody could be heard.
    since: i64,
    until: i64,
    /// A sender of which nothing has come for so long is silent.
    silent_after: i64,
    asked: i64,
    saved: i64,
    senders: BTreeMap<Identity, Came>,
    /// When senders were forgotten on request: distributors tell of them as long as they run.
    forgotten: BTreeMap<Identity, i64>,
    alerts: BTreeMap<String, Alerts>,
    /// What was found last of names under which several clusters write, by tenant.
    mixed: FoundOf,
    /// The same of servers whose series have grown, and when that was looked at.
    grown: FoundOf,
    measured: i64,
    metrics: SenderMetrics,
    /// Samples and refusals that each distributor had told of each sender.
    told: HashMap<(String, Identity), (u64, BTreeMap<String, u64>)>,
}

fn path() -> ObjectPath {
    paths::rules_state().join("senders.json")
}

impl Watch {
    /// Goes on where the last one that watched ended.
    ///
    /// # Errors
    /// When the bucket cannot be read.
    pub(crate) async fn begin(
        bucket: &Bucket,
        now: i64,
        silent_after: i64,
        metrics: SenderMetrics,
    ) -> Result<Self, Error> {
        let saved = match bucket.get(&path(), MAX_BYTES).await {
            Ok(bytes) => serde_json::from_slice(&bytes).unwrap_or_default(),
            Err(error) if error.is_not_found() => Saved::default(),
            Err(error) => return Err(error.into()),
        };
        let by_labels = |alerts: Vec<Alert>| -> Alerts {
            alerts.into_iter().map(|alert| (alert.labels.clone(), alert)).collect()
        };
        let alerts = saved.alerts.into_iter().map(|(tenant, all)| (tenant, by_labels(all)));
        let alerts: BTreeMap<String, Alerts> = alerts.collect();
        let known = |name: &str| -> FoundOf {
            alerts.iter().map(|(tenant, all)| (tenant.clone(), alerts::known(all, name))).collect()
        };
        Ok(Self {
            mixed: known(mixed::ALERT),
            grown: known(grown::ALERT),
            measured: i64::MIN,
            metrics,
            since: now,
            until: saved.saved_ms,
            silent_after,
            asked: now,
            saved: now,
            senders: saved.senders.into_iter().collect(),
            forgotten: saved.forgotten.into_iter().collect(),
            alerts,
            told: HashMap::new(),
        })
    }

    /// Whether distributors are to be asked again; at first they are.
    pub(crate) fn is_due(&self, now: i64, every: i64) -> bool {
        self.told.is_empty() || now >= self.asked + every
    }

    /// Takes over what distributors say, each by its address.
    pub(crate) fn take(&mut self, answers: Vec<(String, Vec<v1::Sender>)>, now: i64) {
        let passed = (now - self.asked).max(1) as f64 / 1_000.0;
        self.asked = now;
        self.senders.values_mut().for_each(|came| came.rate = 0.0);
        for (distributor, senders) in answers {
            for sender in senders {
                let identity = Identity::of(&sender);
                let refused: BTreeMap<String, u64> = sender.refused.into_iter().collect();
                let told = (sender.samples, refused.clone());
                let place = (distributor.clone(), identity.clone());
                let (samples, before) = self.told.insert(place, told).unwrap_or_default();
                if self.forgotten.get(&identity).is_some_and(|at| sender.seen_ms <= *at) {
                    continue;
                }
                // Less than before is what came since a restart.
                let since = |now: u64, before: u64| if now < before { now } else { now - before };
                let values = identity.values();
                let came = self.senders.entry(identity.clone()).or_default();
                let new = since(sender.samples, samples);
                came.samples += new;
                self.metrics.samples.with_label_values(&values).inc_by(new);
                came.rate += new as f64 / passed;
                for (reason, count) in refused {
                    let new = since(count, before.get(&reason).copied().unwrap_or(0));
                    if new > 0 {
                        came.last_refusal.clone_from(&sender.last_refusal);
                        let [tenant, cluster, prometheus, replica] = values;
                        let values = [tenant, cluster, prometheus, replica, &reason];
                        self.metrics.refused.with_label_values(&values).inc_by(new);
                    }
                    *came.refused.entry(reason).or_default() += new;
                }
                came.newest_ms = came.newest_ms.max(sender.newest_ms);
                came.seen_ms = came.seen_ms.max(sender.seen_ms);
            }
        }
        self.forgotten.retain(|_, at| now - *at < FORGET_AFTER);
        self.senders.retain(|identity, came| {
            let is_kept = now - came.seen_ms < FORGET_AFTER;
            if !is_kept {
                self.metrics.forget(identity.values(), came.refused.keys());
            }
            is_kept
        });
        for (identity, came) in &self.senders {
            let lag = (now - came.newest_ms) as f64 / 1_000.0;
            self.metrics.lag.with_label_values(&identity.values()).set(lag);
        }
    }

    /// The tenants that anybody writes to.
    pub(crate) fn tenants(&self) -> BTreeSet<TenantId> {
        self.senders.keys().filter_map(|sender| TenantId::new(&sender.tenant).ok()).collect()
    }

    /// Takes over under which names several clusters write to a tenant.
    pub(crate) fn take_mixed(&mut self, tenant: &TenantId, found: BTreeMap<Labels, Found>) {
        let known = self.mixed.entry(tenant.to_string()).or_default();
        for (_, new) in found.iter().filter(|(labels, _)| !known.contains_key(*labels)) {
            tracing::warn!(%tenant, "{}", new.annotations.values().next().map_or("", |text| text));
        }
        *known = found;
        self.metrics.mixed.set(self.mixed.values().map(BTreeMap::len).sum::<usize>() as i64);
    }

    /// Whether series are to be counted again.
    pub(crate) fn measures(&mut self, now: i64, every: i64) -> bool {
        let is_due = now >= self.measured.saturating_add(every);
        if is_due {
            self.measured = now;
        }
        is_due
    }

    /// Takes over which servers of a tenant have grown.
    pub(crate) fn take_grown(&mut self, tenant: &TenantId, found: BTreeMap<Labels, Found>) {
        let gauge = &self.metrics.grown;
        for labels in self.grown.remove(tenant.as_str()).into_iter().flat_map(BTreeMap::into_keys) {
            let of = [tenant.as_str(), labels.get("cluster"), labels.get("prometheus")];
            let _ = gauge.remove_label_values(&of);
        }
        for (labels, found) in &found {
            let of = [tenant.as_str(), labels.get("cluster"), labels.get("prometheus")];
            gauge.with_label_values(&of).set(found.value.parse().unwrap_or(0.0));
        }
        if !found.is_empty() {
            self.grown.insert(tenant.to_string(), found);
        }
    }

    fn is_silent(&self, came: &Came, now: i64) -> bool {
        let before = (self.until - came.seen_ms).max(0);
        let silence =
            if came.seen_ms < self.since { before + now - self.since } else { now - came.seen_ms };
        silence > self.silent_after
    }

    /// Forgets a sender until it writes again, without a replica all of its pair; says whether
    /// there was one.
    pub(crate) fn forget(&mut self, sender: &v1::Sender, now: i64) -> bool {
        let meant = Identity::of(sender);
        let named = if meant.replica.is_empty() { ..3 } else { ..4 };
        let is_meant = |known: &Identity, _: &mut _| known.values()[named] == meant.values()[named];
        let mut is_known = false;
        for (identity, came) in self.senders.extract_if(.., is_meant) {
            self.metrics.forget(identity.values(), came.refused.keys());
            self.forgotten.insert(identity, now);
            (self.saved, is_known) = (i64::MIN, true);
        }
        is_known
    }

    /// All senders as they are shown.
    pub(crate) fn shown(&self, now: i64) -> Vec<v1::Sender> {
        let shown = |(identity, came): (&Identity, &Came)| {
            let Identity { tenant, cluster, prometheus, replica } = identity.clone();
            v1::Sender {
                tenant,
                cluster,
                prometheus,
                replica,
                newest_ms: came.newest_ms,
                seen_ms: came.seen_ms,
                samples: came.samples,
                refused: came.refused.clone().into_iter().collect(),
                last_refusal: came.last_refusal.clone(),
                rate: came.rate,
                silent: self.is_silent(came, now),
            }
        };
        self.senders.iter().map(shown).collect()
    }

    /// The alerts of each tenant after what was taken over last.
    pub(crate) fn alerts(&mut self, now: i64) -> &mut BTreeMap<String, Alerts> {
        let tenants = self.alerts.keys().map(|tenant| (tenant.clone(), BTreeMap::new()));
        let mut found: FoundOf = tenants.collect();
        for (tenant, silent) in self.silent(now) {
            found.entry(tenant).or_default().extend(silent);
        }
        for (tenant, queried) in self.mixed.iter().chain(&self.grown) {
            found.entry(tenant.clone()).or_default().extend(queried.clone());
        }
        for (tenant, found) in found {
            let known = self.alerts.entry(tenant).or_default();
            alerts::update(known, &found, now, Durations::default());
        }
        &mut self.alerts
    }

    /// Saves what is known when somebody has come, gone or fallen silent, and now and then.
    pub(crate) async fn save(&mut self, bucket: &Bucket, now: i64, changed: bool) {
        let is_empty = self.senders.is_empty() && self.forgotten.is_empty();
        if is_empty || !changed && now < self.saved.saturating_add(SAVE_EVERY) {
            return;
        }
        let alerts = self.alerts.iter().filter(|(_, alerts)| !alerts.is_empty());
        let saved = Saved {
            saved_ms: now,
            senders: self.senders.clone().into_iter().collect(),
            forgotten: self.forgotten.clone().into_iter().collect(),
            alerts: alerts.map(|(of, all)| (of.clone(), all.values().cloned().collect())).collect(),
        };
        let json = serde_json::to_vec(&saved).unwrap_or_default();
        match bucket.put(&path(), Bytes::from(json)).await {
            Ok(()) => self.saved = now,
            Err(error) => tracing::warn!(%error, "what is known of senders is not saved"),
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.metrics.reset();
    }
}

#[cfg(test)]
mod tests {
    use super::silent::waiting;
    use super::*;

    const MINUTE: i64 = 60_000;

    fn sender(replica: &str, samples: u64, seen_ms: i64) -> v1::Sender {
        let (tenant, cluster) = ("t".to_owned(), "eu".to_owned());
        let replica = replica.to_owned();
        v1::Sender {
            tenant,
            cluster,
            replica,
            samples,
            seen_ms,
            newest_ms: seen_ms,
            ..Default::default()
        }
    }

    fn watch() -> Watch {
        Watch {
            since: 0,
            until: 0,
            silent_after: 5 * MINUTE,
            asked: 0,
            saved: 0,
            senders: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            alerts: BTreeMap::new(),
            mixed: BTreeMap::new(),
            grown: BTreeMap::new(),
            measured: 0,
            metrics: SenderMetrics::new(&prometheus::Registry::new()).unwrap(),
            told: HashMap::new(),
        }
    }

    #[test]
    fn who_was_silent_is_so_after_a_restart() {
        let mut watch = watch();
        (watch.until, watch.since) = (20 * MINUTE, 30 * MINUTE);
        let came = |minute| Came { seen_ms: minute * MINUTE, ..Came::default() };
        let silent =
            [(came(10), 30), (came(18), 32), (came(18), 34), (came(31), 35), (came(31), 37)];
        let silent = silent.map(|(came, now)| watch.is_silent(&came, now * MINUTE));
        assert_eq!(silent, [true, false, true, false, true]);
    }

    #[test]
    fn a_pair_is_silent_when_both_are() {
        let mut watch = watch();
        let firing = |watch: &mut Watch, minute: i64| {
            let alerts = watch.alerts(minute * MINUTE);
            alerts.values().flat_map(BTreeMap::values).filter(|a| a.is_firing()).count()
        };
        watch.take(
            vec![("d1".into(), vec![sender("a", 60, MINUTE), sender("b", 60, MINUTE)])],
            MINUTE,
        );
        assert_eq!(watch.shown(MINUTE)[0].rate, 1.0);
        // One restarts, and its count with it.
        let minute = 8 * MINUTE;
        watch.take(vec![("d1".into(), vec![sender("a", 20, minute)])], minute);
        let shown = watch.shown(minute);
        assert_eq!((shown[0].samples, shown[0].silent, shown[1].silent), (80, false, true));
        assert_eq!(firing(&mut watch, 8), 0);
        assert_eq!(waiting(&shown, minute - MINUTE).len(), 0);
        watch.take(vec![], 14 * MINUTE);
        assert_eq!(firing(&mut watch, 14), 1);
        assert_eq!(waiting(&watch.shown(14 * MINUTE), 9 * MINUTE).len(), 1);
        let now = 15 * MINUTE;
        assert!(watch.forget(&sender("a", 0, 0), now) && watch.forget(&sender("b", 0, 0), now));
        assert_eq!(firing(&mut watch, 15), 0);
        // The distributor still tells of them, until one writes again.
        watch.take(vec![("d1".into(), vec![sender("a", 20, minute)])], 16 * MINUTE);
        assert_eq!((watch.shown(16 * MINUTE).len(), firing(&mut watch, 16)), (0, 0));
        watch.take(vec![("d1".into(), vec![sender("a", 30, 17 * MINUTE)])], 17 * MINUTE);
        assert_eq!(watch.shown(17 * MINUTE)[0].samples, 10);
    }
}
