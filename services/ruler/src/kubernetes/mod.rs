//! Rule groups from the `PrometheusRule` objects of a Kubernetes cluster.
//!
//! Each ruler lists the objects periodically, apart from its main loop, so that a slow API server
//! delays no other rules. `discovery` then reads the last valid groups of each [`Selection`].

mod config;
mod listing;
mod selection;
mod spec;

use std::collections::BTreeSet;
use std::time::Duration;

use futures::{StreamExt, stream};
use varve_runtime::Watchdog;

pub use self::config::{KubernetesConfig, PrometheusRuleSelector};
pub(crate) use self::selection::Selection;
use crate::Ruler;

/// Maximum number of selections that are listed concurrently.
const LIST_CONCURRENCY: usize = 4;
/// How long a round of listings may take before it is reported as stalled.
const LONGEST_ROUND: Duration = Duration::from_secs(1800);

impl Ruler {
    /// Lists the objects periodically. Returns only if no selector is configured.
    pub(crate) async fn poll_kubernetes(&self) {
        if self.selections.is_empty() {
            return;
        }
        let interval = self.shared.config.kubernetes.refresh_interval.0;
        let watchdog = Watchdog::start("kubernetes_rules", interval, LONGEST_ROUND);
        loop {
            let client = self.shared.config.kubernetes.client();
            let refresh = |i: usize| self.selections[i].refresh(&client, &self.shared);
            let indexes = stream::iter(0..self.selections.len());
            indexes.for_each_concurrent(LIST_CONCURRENCY, refresh).await;
            let (listings, objects) = self.kubernetes_errors();
            self.shared.metrics.failed_listings.set(listings.len() as i64);
            self.shared.metrics.invalid_objects.set(objects.len() as i64);
            watchdog.completed();
            tokio::time::sleep(interval).await;
        }
    }

    /// Returns the distinct errors of the listings and of the objects.
    pub(crate) fn kubernetes_errors(&self) -> (BTreeSet<String>, BTreeSet<String>) {
        let (mut listings, mut objects) = (BTreeSet::new(), BTreeSet::new());
        for errors in self.selections.iter().map(Selection::errors) {
            listings.extend(errors.listing);
            objects.extend(errors.objects);
        }
        (listings, objects)
    }
}
