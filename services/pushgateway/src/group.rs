//! Pushed groups and their JSON objects in the bucket.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::{Error, Labels, METRIC_NAME, TenantId};
use varve_promql::value::Value;
use varve_push::Family;
use varve_service::{OutputSample, Push};
use xxhash_rust::xxh64::xxh64;

/// Maximum size of a group's object.
const MAX_OBJECT_BYTES: u64 = 64 << 20;

/// The metrics pushed with one set of grouping labels.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) tenant: String,
    labels: BTreeMap<String, String>,
    /// Time of the last push, in milliseconds since the epoch.
    pub(crate) pushed_ms: i64,
    families: BTreeMap<String, Vec<Series>>,
}

/// A pushed series. The value is stored as a string because JSON cannot represent NaN.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Series {
    labels: BTreeMap<String, String>,
    value: String,
}

/// Returns the path of the object that stores a group.
pub(crate) fn path(tenant: &TenantId, labels: &BTreeMap<String, String>) -> ObjectPath {
    let name = format!("{tenant} {labels:?}");
    paths::pushed().join(&format!("{:016x}.json", xxh64(name.as_bytes(), 0)))
}

/// Reads a group, or returns `None` if its object does not exist.
pub(crate) async fn load(bucket: &Bucket, path: &ObjectPath) -> Result<Option<Group>, Error> {
    match bucket.get(path, MAX_OBJECT_BYTES).await {
        Ok(bytes) => {
            let group = serde_json::from_slice(&bytes);
            group.map(Some).map_err(|e| Error::invalid(format!("failed to parse {path}: {e}")))
        }
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Reads the groups of all tenants, keyed by object path.
pub(crate) async fn load_all(bucket: &Bucket) -> Result<BTreeMap<ObjectPath, Group>, Error> {
    let objects = bucket.list(&paths::pushed()).await?;
    let mut groups = BTreeMap::new();
    for object in objects {
        let group = load(bucket, &object.path).await?;
        groups.extend(group.map(|group| (object.path, group)));
    }
    Ok(groups)
}

pub(crate) async fn save(bucket: &Bucket, path: &ObjectPath, group: &Group) -> Result<(), Error> {
    let json = serde_json::to_vec(group).map_err(|e| Error::invalid(e.to_string()))?;
    Ok(bucket.put(path, Bytes::from(json)).await?)
}

impl Group {
    /// Returns the group that results from applying `push` to the `previous` group.
    pub(crate) fn apply(previous: Option<Self>, tenant: &TenantId, push: Push, now: i64) -> Self {
        let Push { labels, families: pushed, replaces_all } = push;
        let mut families = previous.filter(|_| !replaces_all).unwrap_or_default().families;
        for Family { name, series, .. } in pushed {
            let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
            let series = series.iter().map(|(labels, value)| Series {
                labels: labels.iter().map(owned).collect(),
                value: value.to_string(),
            });
            families.insert(name, series.collect());
        }
        Self { tenant: tenant.to_string(), labels, pushed_ms: now, families }
    }

    /// Returns the pushed samples, plus `push_time_seconds` and `push_failure_time_seconds`.
    pub(crate) fn samples(&self) -> Vec<OutputSample> {
        let timestamp = |name: &str, seconds: f64| {
            let labels = BTreeMap::from([(METRIC_NAME.to_owned(), name.to_owned())]);
            (labels, seconds)
        };
        let pushed = self.families.values().flatten();
        let pushed =
            pushed.map(|series| (series.labels.clone(), series.value.parse().unwrap_or(f64::NAN)));
        let timestamps = [
            timestamp("push_time_seconds", self.pushed_ms as f64 / 1_000.0),
            timestamp("push_failure_time_seconds", 0.0),
        ];
        let samples = pushed.chain(timestamps).filter_map(|(mut labels, value)| {
            // Grouping labels override the labels of the series.
            labels.extend(self.labels.clone());
            Some((Labels::from_pairs(labels).ok()?, Some(Value::Float(value))))
        });
        samples.collect()
    }

    /// Returns a staleness marker for each series of [`Self::samples`].
    pub(crate) fn stale_markers(&self) -> Vec<OutputSample> {
        self.samples().into_iter().map(|(labels, _)| (labels, None)).collect()
    }
}
