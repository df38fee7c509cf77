//! Makes retention safe against compactors with different settings.
//!
//! Retention deletes data for good, so one misconfigured process must not be able to shorten it.
//! Each compactor publishes its settings in the bucket, and applies the longest periods that any
//! compactor has published in the last day.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use varve_bucket::paths::{self, ObjectPath};
use varve_bucket::{Bucket, ObjectInfo};
use varve_model::{Error, ErrorKind, TenantId};

use crate::{Compactor, Retention};

/// How long published settings stay in effect after their compactor has stopped, in milliseconds.
const VALID_MS: i64 = 24 * 3_600_000;
/// Interval at which a compactor checks whether its settings have changed.
pub(crate) const PUBLISH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval at which a compactor publishes its settings even if they have not changed.
pub(crate) const PUBLISH_INTERVAL: Duration = Duration::from_secs(3600);
/// Maximum size of the published settings.
const MAX_BYTES: u64 = 64 << 20;

/// The retention settings of one compactor, as stored in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// A description of the compactor's node, for messages.
    node: String,
    max_bucket_size: u64,
    default: Periods,
    tenants: BTreeMap<String, Periods>,
}

/// The periods of a [`Retention`], in milliseconds. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Periods {
    /// The retention rules, each as a selector and a period.
    rules: Vec<(String, i64)>,
    others: i64,
    raw: i64,
    five_minutes: i64,
    hour: i64,
}

impl Periods {
    fn of(retention: &Retention) -> Self {
        let Retention { others, raw, five_minutes, hour, .. } = *retention;
        let rules = retention.rules.iter().map(|(matchers, keep)| {
            let matchers: Vec<String> = matchers.iter().map(ToString::to_string).collect();
            (matchers.join(","), *keep)
        });
        Self { rules: rules.collect(), others, raw, five_minutes, hour }
    }

    /// Extends `retention` so that it keeps everything that these periods keep.
    fn extend(&self, retention: &mut Retention) {
        let own = Self::of(retention);
        if own.rules.iter().map(|rule| &rule.0).eq(self.rules.iter().map(|rule| &rule.0)) {
            let rules = retention.rules.iter_mut().zip(&self.rules);
            rules.for_each(|((_, keep), (_, other))| *keep = longer(*keep, *other));
        } else {
            // The series that different rules select cannot be compared.
            let all = own.rules.iter().chain(&self.rules).map(|(_, keep)| *keep);
            (retention.rules, retention.others) = (Vec::new(), all.fold(own.others, longer));
        }
        retention.others = longer(retention.others, self.others);
        retention.raw = longer(retention.raw, self.raw);
        retention.five_minutes = longer(retention.five_minutes, self.five_minutes);
        retention.hour = longer(retention.hour, self.hour);
    }
}

/// Returns the larger of two limits, where 0 means no limit.
fn longer<T: Copy + Default + Ord>(one: T, other: T) -> T {
    if one.min(other) <= T::default() { T::default() } else { one.max(other) }
}

impl Settings {
    fn of(&self, tenant: &str) -> &Periods {
        self.tenants.get(tenant).unwrap_or(&self.default)
    }

    /// Returns what differs between two compactors' settings, or `None` if they agree.
    fn difference(&self, other: &Self) -> Option<String> {
        let mut tenants = self.tenants.keys().chain(other.tenants.keys());
        if self.default != other.default {
            Some("the default retention".to_owned())
        } else if let Some(tenant) = tenants.find(|tenant| self.of(tenant) != other.of(tenant)) {
            Some(format!("the retention of tenant {tenant}"))
        } else {
            (self.max_bucket_size != other.max_bucket_size)
                .then(|| "compactor.max_bucket_size".to_owned())
        }
    }
}

/// Returns all published settings, each with its path and its modification time.
async fn read_all(bucket: &Bucket) -> Result<Vec<(ObjectPath, i64, Settings)>, Error> {
    let mut all = Vec::new();
    for ObjectInfo { path, modified_ms, .. } in bucket.list_dir(&paths::retention()).await?.objects
    {
        let bytes = bucket.get(&path, MAX_BYTES).await?;
        // Unknown periods count as unlimited, which pauses retention but not compaction.
        let settings = serde_json::from_slice(&bytes).unwrap_or_else(|_| Settings {
            node: format!("the undecodable object {path}"),
            ..Settings::default()
        });
        all.push((path, modified_ms, settings));
    }
    Ok(all)
}

/// Returns the longest periods of a tenant and the highest `compactor.max_bucket_size` that any
/// compactor has published. The periods of retention rules are merged into the default period.
pub(crate) async fn published_limits(
    bucket: &Bucket,
    tenant: &TenantId,
) -> Result<Option<(Retention, u64)>, Error> {
    let mut limits: Option<(Retention, u64)> = None;
    for (_, _, settings) in read_all(bucket).await? {
        let periods = settings.of(tenant.as_str());
        let Periods { others, raw, five_minutes, hour, .. } = *periods;
        let first = Retention { others, raw, five_minutes, hour, ..Retention::default() };
        let (retention, max_bytes) = limits.get_or_insert((first, settings.max_bucket_size));
        periods.extend(retention);
        *max_bytes = longer(*max_bytes, settings.max_bucket_size);
    }
    Ok(limits)
}

impl Compactor {
    /// Returns this compactor's current settings.
    pub(crate) fn settings(&self) -> Settings {
        let (default, tenants) = self.retentions.all();
        let tenants =
            tenants.iter().map(|(id, retention)| (id.to_string(), Periods::of(retention)));
        Settings {
            node: self.node.clone(),
            max_bucket_size: self.config.max_bucket_size.0,
            default: Periods::of(&default),
            tenants: tenants.collect(),
        }
    }

    /// Publishes this compactor's settings. They are durable on return.
    pub(crate) async fn publish(&self, settings: &Settings) -> Result<(), Error> {
        let bytes = serde_json::to_vec(settings);
        let bytes = bytes.map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))?;
        Ok(self.catalog.bucket().put(&paths::retention_of(&self.node), bytes.into()).await?)
    }

    /// Reads the settings of the other compactors. `now_ms` is the time according to the bucket.
    pub(crate) async fn read_other_settings(&self, now_ms: i64) -> Result<(), Error> {
        let bucket = self.catalog.bucket();
        let mut others = Vec::new();
        for (path, modified_ms, settings) in read_all(bucket).await? {
            if modified_ms < now_ms - VALID_MS {
                bucket.delete(&path).await?;
            } else if settings.node != self.node {
                others.push((path, settings));
            }
        }
        *self.other_settings.lock() = others;
        Ok(())
    }

    /// Returns the retention to apply to a tenant: the longest of any compactor.
    pub(crate) fn retention(&self, tenant: &TenantId) -> Retention {
        let mut retention = self.retentions.retention(tenant);
        self.other_settings
            .lock()
            .iter()
            .for_each(|(_, other)| other.of(tenant.as_str()).extend(&mut retention));
        retention
    }

    /// Returns the limit to apply to the size of all blocks: the highest of any compactor.
    pub(crate) fn max_bucket_size(&self) -> u64 {
        let others = self.other_settings.lock();
        others
            .iter()
            .map(|(_, other)| other.max_bucket_size)
            .fold(self.config.max_bucket_size.0, longer)
    }

    /// Describes a difference between this compactor's settings and another's, if there is one.
    /// Also returns the object that holds the other compactor's settings.
    pub(crate) fn disagreement(&self) -> Option<(String, ObjectPath)> {
        let own = self.settings();
        self.other_settings.lock().iter().find_map(|(path, other)| {
            let (first, second) =
                (own.node.as_str().min(&other.node), own.node.as_str().max(&other.node));
            let text = format!("{first} and {second} disagree on {}", own.difference(other)?);
            Some((text, path.clone()))
        })
    }
}
