//! Reads the retention settings that compactors have published in the bucket.

use serde_json::Value;
use varve_bucket::paths::{self, ObjectPath};
use varve_bucket::{Bucket, ObjectInfo};
use varve_model::{Error, Matcher, TenantId};

use super::settings::{Settings, longer};
use crate::Retention;

/// Maximum size of the published settings.
const MAX_BYTES: u64 = 64 << 20;

/// One object with settings.
#[derive(Clone)]
pub(crate) struct Publication {
    pub(super) path: ObjectPath,
    /// The time of the last write according to the bucket, in milliseconds since the epoch.
    pub(super) modified_ms: i64,
    pub(super) settings: Settings,
}

pub(super) async fn read_all(bucket: &Bucket) -> Result<Vec<Publication>, Error> {
    let mut all = Vec::new();
    for ObjectInfo { path, modified_ms, .. } in bucket.list_dir(&paths::retention()).await?.objects
    {
        let bytes = match bucket.get(&path, MAX_BYTES).await {
            Err(error) if error.is_not_found() => continue,
            bytes => bytes?,
        };
        // Unknown periods count as unlimited, which pauses retention but not compaction.
        let settings = serde_json::from_slice(&bytes).unwrap_or_else(|_| Settings {
            node: format!("the undecodable object {path}"),
            ..Settings::default()
        });
        all.push(Publication { path, modified_ms, settings });
    }
    Ok(all)
}

/// The current or replaced periods of one compactor. The longest period of the retention rules
/// replaces the rules.
#[derive(Clone, Debug)]
pub struct PublishedRetention {
    /// The periods of tenants without their own limits.
    pub defaults: Retention,
    /// The periods of the other tenants, by name.
    pub tenants: Vec<(String, Retention)>,
}

/// Returns all periods that the compactors still apply.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn published_retentions(bucket: &Bucket) -> Result<Vec<PublishedRetention>, Error> {
    let all = read_all(bucket).await?.into_iter().map(|Publication { settings, .. }| {
        let defaults = settings.default.without_rules();
        let tenants = settings.tenants.into_iter().map(|(id, of)| (id, of.without_rules()));
        PublishedRetention { defaults, tenants: tenants.collect() }
    });
    Ok(all.collect())
}

/// Returns the periods of a tenant that a compactor has published last, even if they are still
/// delayed. `parse` converts the selector of a retention rule.
///
/// # Errors
/// Fails if the bucket is unavailable or `parse` fails.
pub async fn latest_retention(
    bucket: &Bucket,
    tenant: &TenantId,
    parse: impl Fn(&str) -> Result<Vec<Matcher>, Error>,
) -> Result<Option<Retention>, Error> {
    Ok(current_settings(bucket).await?.next_back().map(|settings| settings.of(tenant).parse(parse)))
}

/// Returns the `compactor.max_bucket_size` that a compactor has published last, or 0.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn latest_max_bucket_size(bucket: &Bucket) -> Result<u64, Error> {
    Ok(current_settings(bucket).await?.next_back().map_or(0, |settings| settings.max_bucket_size))
}

/// Returns the [label rules](crate::LabelRules) of a tenant that a compactor has published last.
///
/// # Errors
/// Fails if the bucket is unavailable.
pub async fn latest_label_rules(
    bucket: &Bucket,
    tenant: &TenantId,
) -> Result<Option<Value>, Error> {
    let rules = current_settings(bucket).await?.rev().find_map(|settings| settings.label_rules);
    Ok(rules.map(|mut rules| rules.tenants.remove(tenant.as_str()).unwrap_or(rules.default)))
}

/// Returns the published settings that are not holds, oldest first.
async fn current_settings(
    bucket: &Bucket,
) -> Result<impl DoubleEndedIterator<Item = Settings>, Error> {
    let mut all = read_all(bucket).await?;
    all.sort_by_key(|publication| publication.modified_ms);
    Ok(all.into_iter().map(|p| p.settings).filter(|settings| settings.held_until_ms.is_none()))
}

/// Returns the longest periods of a tenant and the highest `compactor.max_bucket_size` that any
/// compactor has published. The periods of retention rules are merged into the default period.
pub(crate) async fn published_limits(
    bucket: &Bucket,
    tenant: &TenantId,
) -> Result<Option<(Retention, u64)>, Error> {
    let mut limits: Option<(Retention, u64)> = None;
    for Publication { settings, .. } in read_all(bucket).await? {
        let periods = settings.of(tenant);
        let first = (periods.without_rules(), settings.max_bucket_size);
        let (retention, max_bytes) = limits.get_or_insert(first);
        periods.extend(retention);
        *max_bytes = longer(*max_bytes, settings.max_bucket_size);
    }
    Ok(limits)
}
