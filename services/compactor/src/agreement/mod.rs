//! Makes retention safe against mistaken settings.
//!
//! Retention deletes data permanently, so no misconfigured process or single edit may shorten it
//! at once. Each compactor publishes its settings in the bucket, and applies the longest periods
//! that are published there. `publisher` keeps replaced settings in the bucket for a while.

mod published;
mod publisher;
mod settings;

use std::collections::BTreeSet;

use varve_model::{Error, TenantId};

use self::published::read_all;
pub(crate) use self::published::{Publication, published_limits};
pub use self::published::{
    PublishedRetention, latest_label_rules, latest_max_bucket_size, latest_retention,
    published_retentions,
};
pub use self::publisher::{SkippedDelay, skip_retention_delay};
use self::settings::{Settings, longer};
use crate::{Compactor, Retention};

/// Shortened settings that do not apply yet.
pub(crate) struct PendingChange {
    /// The names of the settings.
    pub(crate) settings: BTreeSet<String>,
    /// The time at which the first of them applies, in milliseconds since the epoch.
    pub(crate) effective_ms: i64,
}

impl Compactor {
    /// Returns this compactor's current settings.
    fn settings(&self) -> Settings {
        Settings::new(&self.node, &*self.retentions, self.config.max_bucket_size.0)
    }

    /// Reads the published settings, and updates the metrics about them.
    pub(crate) async fn read_publications(&self) -> Result<(), Error> {
        let mut previous = self.publications.lock().clone();
        // A read is not atomic. It can find new settings, but miss the hold that preceded them.
        loop {
            let all = read_all(self.catalog.bucket()).await?;
            let is_stable =
                all.iter().map(|p| &p.settings).eq(previous.iter().map(|p| &p.settings));
            previous = all;
            if is_stable {
                break;
            }
        }
        *self.publications.lock() = previous;
        self.metrics.disagreement.set(self.disagreement().is_some().into());
        let effective_ms = self.pending_change().map_or(0, |change| change.effective_ms);
        self.metrics.pending_retention.set(effective_ms as f64 / 1000.0);
        Ok(())
    }

    /// Calls `visit` with all settings whose data this compactor must keep.
    ///
    /// With a delay, these include the compactor's own published settings, because the current
    /// settings may have changed since. Until it has published any, the compactor keeps everything.
    fn for_each_binding(&self, mut visit: impl FnMut(&Settings)) {
        let (all, has_delay) = (self.publications.lock(), !self.config.retention_delay.0.is_zero());
        let is_own = |publication: &Publication| publication.settings.node == self.node;
        if has_delay && !all.iter().any(is_own) {
            visit(&Settings::default());
        }
        all.iter().filter(|p| has_delay || !is_own(p)).for_each(|p| visit(&p.settings));
    }

    /// Returns the retention to apply to a tenant: the longest that is configured or published.
    pub(crate) fn retention(&self, tenant: &TenantId) -> Retention {
        let mut retention = self.retentions.retention(tenant);
        self.for_each_binding(|settings| settings.of(tenant).extend(&mut retention));
        retention
    }

    /// Returns the limit to apply to the size of all blocks: the highest that is configured or
    /// published.
    pub(crate) fn max_bucket_size(&self) -> u64 {
        let mut limit = self.config.max_bucket_size.0;
        self.for_each_binding(|settings| limit = longer(limit, settings.max_bucket_size));
        limit
    }

    /// Describes a difference between this compactor's settings and another's, if there is one.
    pub(crate) fn disagreement(&self) -> Option<String> {
        let (own, all) = (self.settings(), self.publications.lock());
        let mut others = all.iter().map(|p| &p.settings).filter(|s| s.held_until_ms.is_none());
        others.find_map(|other| {
            let (first, second) =
                (own.node.as_str().min(&other.node), own.node.as_str().max(&other.node));
            let setting = own.differences(other).into_iter().next().filter(|_| first != second)?;
            Some(format!("{first} and {second} disagree on {setting}"))
        })
    }

    /// Returns this compactor's settings that a hold delays, if there are any.
    pub(crate) fn pending_change(&self) -> Option<PendingChange> {
        let (own, all) = (self.settings(), self.publications.lock());
        let holds = all.iter().filter_map(|p| {
            let (until_ms, shortened) = (p.settings.held_until_ms?, own.shortenings(&p.settings));
            (!shortened.is_empty()).then_some((until_ms, shortened))
        });
        let (ends, settings): (Vec<i64>, Vec<Vec<String>>) = holds.unzip();
        let effective_ms = ends.into_iter().min()?;
        Some(PendingChange { settings: settings.into_iter().flatten().collect(), effective_ms })
    }
}
