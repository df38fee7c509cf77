//! The names and the JSON encoding of group objects (`docs/formats/pushed-groups.md`).

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use varve_bucket::paths::{self, ObjectPath};
use varve_model::format::Data;
use varve_model::{Labels, TenantId};
use xxhash_rust::xxh3::xxh3_128;

use crate::group::{Group, GroupingLabels, Stamp, StampedFamily};

#[derive(Serialize, Deserialize)]
struct StoredGroup {
    format: u32,
    labels: GroupingLabels,
    changed: Stamp,
    cleared: Stamp,
    pushed_ms: Option<i64>,
    families: BTreeMap<String, (Stamp, StoredSeries)>,
}

/// A list of `[labels, value]` pairs. Values are strings because JSON cannot represent NaN.
struct StoredSeries(Arc<[(Labels, f64)]>);

struct StoredLabels(Labels);

/// Returns the directory that holds the objects of a group.
pub(crate) fn group_dir(tenant: &TenantId, labels: &GroupingLabels) -> ObjectPath {
    let mut key = Vec::new();
    for text in labels.iter().flat_map(|(name, value)| [name, value]) {
        // UTF-8 never contains this byte.
        key.extend(text.bytes().chain([0xff]));
    }
    paths::push_groups().join(tenant.as_str()).join(&format!("{:032x}", xxh3_128(&key)))
}

pub(crate) fn encode(group: &Group) -> Result<Vec<u8>, String> {
    let Group { labels, changed, cleared, pushed_ms, families } = group.clone();
    let stored = |(name, StampedFamily { stamp, series })| (name, (stamp, StoredSeries(series)));
    let families = families.into_iter().map(stored).collect();
    let format = Data::PushedGroup.write_version().into();
    let group = StoredGroup { format, labels, changed, cleared, pushed_ms, families };
    serde_json::to_vec(&group).map_err(|e| e.to_string())
}

pub(crate) fn decode(json: &[u8]) -> Result<Group, String> {
    let StoredGroup { format, labels, changed, cleared, pushed_ms, families } =
        serde_json::from_slice(json).map_err(|e| e.to_string())?;
    Data::PushedGroup.check_version(format).map_err(|e| e.to_string())?;
    Labels::from_pairs(&labels).map_err(|e| e.to_string())?;
    let family = |(name, (stamp, StoredSeries(series)))| (name, StampedFamily { stamp, series });
    let families = families.into_iter().map(family).collect();
    Ok(Group { labels, changed, cleared, pushed_ms, families })
}

impl Serialize for StoredSeries {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let pair =
            |(labels, value): &(Labels, f64)| (StoredLabels(labels.clone()), format!("{value:?}"));
        serializer.collect_seq(self.0.iter().map(pair))
    }
}

impl<'de> Deserialize<'de> for StoredSeries {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = Vec::<(StoredLabels, &str)>::deserialize(deserializer)?.into_iter();
        let series = pairs.map(|(labels, value)| value.parse().map(|value| (labels.0, value)));
        series.collect::<Result<_, _>>().map(Self).map_err(D::Error::custom)
    }
}

impl Serialize for StoredLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter())
    }
}

impl<'de> Deserialize<'de> for StoredLabels {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pairs = BTreeMap::<String, String>::deserialize(deserializer)?;
        Labels::from_pairs(pairs).map(Self).map_err(D::Error::custom)
    }
}
