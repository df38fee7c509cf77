//! Publishes a compactor's settings, and delays the settings that remove more data.
//!
//! Before a compactor publishes new settings, it writes a *hold* for all published settings that
//! they shorten. A hold is a copy of those settings that applies until `compactor.retention_delay`
//! has passed. Holds are in the bucket, so they outlast restarts and apply to all compactors.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;
use varve_bucket::{Bucket, paths};
use varve_model::{DAY_MS, Error, ErrorKind};

use super::published::{Publication, read_all};
use super::settings::Settings;
use crate::Compactor;
use crate::plan::size;

/// How long published settings stay in effect after their compactor has stopped, in milliseconds.
const VALID_MS: i64 = DAY_MS;
/// Interval at which a compactor checks whether its settings have changed.
const CHANGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a compactor publishes its settings even if they have not changed.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(3600);
/// The same interval while a hold exists, so that its end is noticed soon.
const HELD_PUBLISH_INTERVAL: Duration = Duration::from_secs(300);
/// Maximum interval between two reads of the published settings while compactors disagree.
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Age of its published settings at which a compactor counts as new, in milliseconds. The settings
/// of other compactors may have become invalid during such an outage, without any visible delay.
const OUTAGE_MS: i64 = 3 * 3_600_000;

impl Compactor {
    /// Keeps this compactor's retention settings in the bucket up to date.
    ///
    /// Compactors load a shared limits file at different times. During a disagreement, this task
    /// therefore reads the settings of the other compactors again, at growing intervals.
    pub(crate) async fn publish_periodically(&self) {
        let mut published_at: Option<Instant> = None;
        let (mut read_at, mut recheck_interval) = (Instant::now(), CHANGE_CHECK_INTERVAL);
        loop {
            let interval = match self.pending_change() {
                Some(_) => HELD_PUBLISH_INTERVAL,
                None => PUBLISH_INTERVAL,
            };
            let own = self.settings();
            let is_published = self.publications.lock().iter().any(|p| p.settings == own);
            if !is_published || published_at.is_none_or(|at| at.elapsed() >= interval) {
                match self.publish().await {
                    Ok(()) => published_at = Some(Instant::now()),
                    Err(error) => tracing::debug!(%error, "failed to publish retention settings"),
                }
                (read_at, recheck_interval) = (Instant::now(), CHANGE_CHECK_INTERVAL);
            } else if self.disagreement().is_some() && read_at.elapsed() >= recheck_interval {
                if let Err(error) = self.read_publications().await {
                    tracing::debug!(%error, "failed to read retention settings");
                }
                read_at = Instant::now();
                recheck_interval = (2 * recheck_interval).min(MAX_RECHECK_INTERVAL);
            }
            tokio::time::sleep(CHANGE_CHECK_INTERVAL).await;
        }
    }

    /// Publishes this compactor's settings and the holds that they need, and deletes the settings
    /// that no longer apply. All changes are durable on return.
    pub(crate) async fn publish(&self) -> Result<(), Error> {
        let (bucket, own) = (self.catalog.bucket(), self.settings());
        let now_ms = bucket.now_ms().await?.unwrap_or_else(|| self.clock.now_ms());
        let all = read_all(bucket).await?;
        let is_renewal =
            all.iter().any(|p| p.settings == own && now_ms - p.modified_ms < OUTAGE_MS);
        if !is_renewal && !self.config.retention_delay.0.is_zero() {
            self.hold_shortened(&own, &all, now_ms).await?;
        }
        let own_path = paths::retention_of(&self.node);
        bucket.put(&own_path, encode(&own)?.into()).await?;
        for Publication { path, modified_ms, settings } in all {
            let end_ms = settings.held_until_ms.unwrap_or(modified_ms.saturating_add(VALID_MS));
            if end_ms <= now_ms && path != own_path {
                bucket.delete(&path).await?;
            }
        }
        self.read_publications().await
    }

    /// Writes a hold for each of the compactors' settings that `own` shortens.
    async fn hold_shortened(
        &self,
        own: &Settings,
        all: &[Publication],
        now_ms: i64,
    ) -> Result<(), Error> {
        let mut earlier: Vec<Settings> = all.iter().map(|p| p.settings.clone()).collect();
        earlier.retain(|settings| settings.held_until_ms.is_none());
        let (unlimited, delay) = (Settings::default(), self.config.retention_delay);
        let until_ms = now_ms.saturating_add(delay.as_ms());
        // Blocks that precede the first compactor have been kept without limits. A catalog that
        // cannot be read counts as affected.
        if earlier.is_empty()
            && !own.shortenings(&unlimited).is_empty()
            && self.affects_stored_data(until_ms).await.unwrap_or(true)
        {
            earlier.push(unlimited);
        }
        for old in earlier {
            let shortened = own.shortenings(&old);
            if shortened.is_empty() {
                continue;
            }
            // The end is part of the path, so that deleting an ended hold never deletes a new hold.
            let node = format!("the previous settings of {}", old.node);
            let path = paths::retention_of(&format!("{node} until {until_ms}"));
            let hold = Settings { node, held_until_ms: Some(until_ms), ..old };
            self.catalog.bucket().put(&path, encode(&hold)?.into()).await?;
            tracing::warn!(?shortened, %delay, "retention was shortened, older data is removed after compactor.retention_delay");
        }
        Ok(())
    }

    /// Returns whether this compactor's own settings may remove stored data by the time `until_ms`.
    async fn affects_stored_data(&self, until_ms: i64) -> Result<bool, Error> {
        let mut bytes = 0;
        for tenant in self.catalog.tenants().await? {
            let blocks = self.catalog.refresh(&tenant).await?.all_blocks().await?;
            let shortest = self.retentions.retention(&tenant).shortest();
            let cutoff = shortest.map_or(i64::MIN, |keep| until_ms.saturating_sub(keep));
            if blocks.iter().any(|block| block.min_time <= cutoff) {
                return Ok(true);
            }
            bytes += size(&blocks);
        }
        let limit = self.config.max_bucket_size.0;
        Ok(limit > 0 && bytes > limit)
    }
}

fn encode(settings: &Settings) -> Result<Vec<u8>, Error> {
    serde_json::to_vec(settings).map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
}

/// The result of [`skip_retention_delay`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedDelay {
    /// The names of the settings whose delay has ended.
    pub settings: BTreeSet<String>,
    /// The compactors whose published settings still keep more data than another compactor's settings.
    pub longer_compactors: Vec<String>,
}

/// Ends the delay of all shortened retention settings, and discards the published settings of the
/// `stopped` compactors. The change is durable on return, and applies from the next compactor run.
///
/// # Errors
/// Returns `NotFound` if there is nothing to end, or if a stopped compactor has no published
/// settings. Also fails if the bucket is unavailable.
pub async fn skip_retention_delay(
    bucket: &Bucket,
    stopped: &[String],
) -> Result<SkippedDelay, Error> {
    let all = read_all(bucket).await?;
    if let Some(node) = stopped.iter().find(|node| all.iter().all(|p| p.settings.node != **node)) {
        let text = format!("no compactor named {node:?} has published retention settings");
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    let (ended, rest): (Vec<Publication>, Vec<Publication>) = all
        .into_iter()
        .partition(|p| p.settings.held_until_ms.is_some() || stopped.contains(&p.settings.node));
    let shortenings = |old: &Publication| -> Vec<String> {
        rest.iter().flat_map(|new| new.settings.shortenings(&old.settings)).collect()
    };
    let settings: BTreeSet<String> = ended.iter().flat_map(shortenings).collect();
    if settings.is_empty() {
        let text = format!("bucket {} has no delayed retention change", bucket.url());
        return Err(Error::new(ErrorKind::NotFound, text));
    }
    for Publication { path, .. } in &ended {
        bucket.delete(path).await?;
    }
    let longer = rest.iter().filter(|p| !shortenings(p).is_empty());
    let longer_compactors = longer.map(|p| p.settings.node.clone()).collect();
    Ok(SkippedDelay { settings, longer_compactors })
}
