//! The duty of watching senders, which one ruler of the cluster has.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt, stream};
use varve_model::{Error, ErrorKind};
use varve_wire::v1;

use super::silent::waiting;
use super::{Watch, expr, grown, mixed, silent};
use crate::Ruler;
use crate::alerts::{self, Alerts};
use crate::ruler::Inner;

/// What decides which ruler watches.
const DUTY: &str = "senders";
/// Tenants that are looked at at once.
const AT_ONCE: usize = 8;
/// So many looks later series are counted again.
const MEASURE: i64 = 4;
/// How long that may take in all: who is silent must be told though queries hang.
const LOOK: Duration = Duration::from_secs(2);
/// The alerts about senders: their names, whom it hurts, and what to do.
const ALERTS: [(&str, &str, &str); 4] = [
    (
        silent::SILENT,
        "its dashboards and alerts",
        "see that it runs, and what its log says of remote write; if it is no more, the page Health has the command to forget it",
    ),
    (silent::BEHIND, "its dashboards and alerts", "see on the page Senders what is refused"),
    (mixed::ALERT, "queries over these clusters", "give each a label cluster of its own"),
    (
        grown::ALERT,
        "memory of ingesters, and queries of these series",
        "see on the page Series which metric it is, and leave it out by the limit write_relabel_configs",
    ),
];

impl Ruler {
    /// Learns now and then which clusters have brought nothing recent; where this ruler watches
    /// senders, it tells of those that are silent.
    pub(crate) async fn look_at_senders(&self) {
        let now = self.0.shared.clock.now_ms();
        if now < self.0.asked_senders.load(Ordering::Relaxed).saturating_add(self.0.watch_every()) {
            return;
        }
        self.0.asked_senders.store(now, Ordering::Relaxed);
        match self.senders().await {
            Ok(all) => {
                let since = now - self.0.config.silent_after.as_ms();
                *self.0.shared.waiting.write() = waiting(&all, since);
            }
            Err(error) => tracing::warn!(%error, "it is not known which senders are silent"),
        }
    }

    /// Who has written to the cluster.
    ///
    /// # Errors
    /// When the ruler that watches does not answer.
    pub(crate) async fn senders(&self) -> Result<Vec<v1::Sender>, Error> {
        let members = (self.0.members)();
        if let Some(watching) = members.owner(DUTY) {
            *self.0.watch.lock().await = None;
            self.0.of_senders.lock().clear();
            return self.watched_at(watching).await;
        }
        self.watch().await
    }

    /// The same where this ruler watches, whoever others take for the one that does: it asks
    /// distributors, and tells of senders that are silent.
    pub(crate) async fn watch(&self) -> Result<Vec<v1::Sender>, Error> {
        let members = (self.0.members)();
        let (shared, now) = (&self.0.shared, self.0.shared.clock.now_ms());
        let mut watching = self.0.watch.lock().await;
        if watching.is_none() {
            let silent_after = self.0.config.silent_after.as_ms();
            let metrics = shared.metrics.senders.clone();
            *watching = Some(Watch::begin(&shared.bucket, now, silent_after, metrics).await?);
        }
        let Some(watch) = &mut *watching else { return Ok(Vec::new()) };
        if !watch.is_due(now, self.0.watch_every()) {
            return Ok(watch.shown(now));
        }
        let asked = members.distributors.iter().map(|at| (at.to_string(), self.senders_at(at)));
        watch.take(ask_all(asked).await, now);
        let most = self.0.config.flood_series;
        let measures = most > 0 && watch.measures(now, MEASURE * self.0.watch_every());
        let ask = |tenant| async move {
            let mixed = mixed::find(&shared.storage, &tenant, now).await;
            let grown = match measures {
                true => Some(grown::find(&shared.storage, &tenant, now, most).await),
                false => None,
            };
            (mixed, grown, tenant)
        };
        let tenants = watch.tenants();
        let look = async {
            let mut answers = stream::iter(tenants.into_iter().map(ask)).buffer_unordered(AT_ONCE);
            while let Some((mixed, grown, tenant)) = answers.next().await {
                match mixed {
                    Ok(found) => watch.take_mixed(&tenant, found),
                    Err(error) => tracing::debug!(%tenant, %error, "clusters cannot be told apart"),
                }
                match grown.transpose() {
                    Ok(found) => found.into_iter().for_each(|it| watch.take_grown(&tenant, it)),
                    Err(error) => tracing::debug!(%tenant, %error, "series cannot be counted"),
                }
            }
        };
        if tokio::time::timeout(LOOK, look).await.is_err() {
            tracing::debug!("not all senders were looked at: queries take too long");
        }
        let alerts = watch.alerts(now);
        let every = (self.0.watch_every(), shared.resend_delay);
        for alerts in alerts.values_mut() {
            for (name, ..) in ALERTS {
                let named =
                    alerts.values_mut().filter(|alert| alert.labels.get("alertname") == name);
                let expr = expr(name, &self.0.config);
                shared.notifier.tell(named, now, every, &expr);
            }
        }
        let active = |all: &BTreeMap<String, Alerts>| -> usize {
            all.values().flat_map(BTreeMap::values).filter(|alert| alert.is_active()).count()
        };
        let before = std::mem::replace(&mut *self.0.of_senders.lock(), alerts.clone());
        let changed = active(alerts) != active(&before);
        watch.save(&shared.bucket, now, changed).await;
        Ok(watch.shown(now))
    }

    /// What the alerts about senders say, where this ruler watches.
    pub(crate) fn sender_problems(&self) -> Vec<v1::ClusterProblem> {
        let mut problems = Vec::new();
        for (tenant, alerts) in &*self.0.of_senders.lock() {
            for (name, hurts, remedy) in ALERTS {
                let known = alerts::known(alerts, name).into_values();
                problems.extend(known.flat_map(|found| found.annotations.into_values()).map(
                    |what| {
                        let (hurts, remedy) =
                            (hurts.to_owned(), format!("{remedy} (tenant {tenant})"));
                        v1::ClusterProblem { what, hurts, remedy }
                    },
                ));
            }
        }
        problems
    }

    /// Forgets a sender.
    pub(crate) async fn forget_sender(&self, sender: &v1::Sender) -> Result<(), Error> {
        let members = (self.0.members)();
        if let Some(watching) = members.owner(DUTY) {
            return self.forget_at(watching, sender).await;
        }
        self.forget_watched(sender).await
    }

    /// The same where this ruler watches.
    pub(crate) async fn forget_watched(&self, sender: &v1::Sender) -> Result<(), Error> {
        self.watch().await?;
        let now = self.0.shared.clock.now_ms();
        let mut watching = self.0.watch.lock().await;
        match watching.as_mut().is_some_and(|watch| watch.forget(sender, now)) {
            true => Ok(()),
            false => Err(Error::new(ErrorKind::NotFound, "there is no such sender")),
        }
    }
}

impl Inner {
    /// How often distributors are asked, in milliseconds.
    fn watch_every(&self) -> i64 {
        (self.config.silent_after.as_ms() / 10).clamp(1, 30_000)
    }
}

/// Asks all at once; those that do not answer are left out.
async fn ask_all<T, F: Future<Output = Result<T, Error>>>(
    calls: impl IntoIterator<Item = (String, F)>,
) -> Vec<(String, T)> {
    let calls = calls.into_iter().map(|(address, call)| async move { (address, call.await) });
    let mut answers = Vec::new();
    for (address, answer) in join_all(calls).await {
        match answer {
            Ok(answer) => answers.push((address, answer)),
            Err(error) => tracing::debug!(address, %error, "a distributor does not say who writes"),
        }
    }
    answers
}
