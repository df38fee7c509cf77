//! The object in which the owner saves the sender table and the built-in alerts.

use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use varve_alerting::alerts::{Alert, Alerts};
use varve_ruler_state::StateStore;

use crate::gaps::GapList;
use crate::table::{Sender, SenderId};

/// The name of the object.
pub(crate) const OBJECT: &str = "senders.json";
/// The name of the object in which release 0.2.0 saves the progress of the senders.
pub(crate) const FORMER_OBJECT: &str = "progress.json";

/// The contents of [`OBJECT`]. Times are in milliseconds since the epoch.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SavedState<S = Vec<(SenderId, Sender)>> {
    /// The version, which the state store sets.
    #[serde(skip_serializing)]
    pub(crate) saved_ms: i64,
    /// The last poll to which all distributors responded. Release 0.1.0 does not save it.
    pub(crate) observed_ms: Option<i64>,
    /// The last poll. Release 0.2.0 does not save it.
    pub(crate) polled_ms: Option<i64>,
    pub(crate) senders: S,
    pub(crate) alerts: BTreeMap<String, Vec<Alert>>,
    /// The last time at which an owner discarded the alerts, because they were outdated.
    pub(crate) restarted_ms: Option<i64>,
    pub(crate) forgotten: Vec<(SenderId, i64)>,
    /// The gaps of each server. Release 0.2.0 does not save them.
    pub(crate) gaps: Vec<(SenderId, GapList)>,
}

/// The fields of [`SavedState`] that only the owner changes. The senders are not parsed.
pub(crate) type OwnerFields = SavedState<IgnoredAny>;

impl OwnerFields {
    pub(crate) fn load(store: &StateStore) -> Self {
        store.get(OBJECT).unwrap_or_default()
    }

    /// Returns the alerts by tenant.
    pub(crate) fn into_alerts(self) -> BTreeMap<String, Alerts> {
        let by_labels =
            |list: Vec<Alert>| list.into_iter().map(|a| (a.labels.clone(), a)).collect();
        self.alerts.into_iter().map(|(tenant, list)| (tenant, by_labels(list))).collect()
    }
}
