//! The rules that decide which aggregation temporalities a request may use.
//!
//! A delta is stored unchanged, as one sample with its start timestamp. Ingestion therefore keeps
//! no running total, and a retried request writes the same samples again.

use crate::attributes::LabelMap;
use crate::message::messages::AggregationTemporality;

const DISABLED: &str = "delta temporality is not enabled for this tenant; set the limit \
    otlp_native_delta_ingestion to true, or configure the sender to use cumulative temporality";

const UNSPECIFIED: &str = "aggregation temporality must be delta or cumulative";

/// The conditions under which sums and histograms with delta temporality are accepted.
///
/// A delta with an HA replica label is never accepted. HA deduplication drops samples that are
/// close in time, which preserves a cumulative total but changes a sum of deltas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DeltaPolicy {
    /// The tenant has not enabled deltas.
    #[default]
    Disabled,
    /// The tenant has enabled deltas.
    Enabled {
        /// The names of the tenant's HA replica labels.
        replica_labels: Vec<String>,
    },
    /// The tenant has enabled deltas, but every series of the request gets the named replica label.
    HaReplica(String),
}

impl DeltaPolicy {
    /// Returns the policy for a request whose series get the `added` labels after the conversion.
    #[must_use]
    pub fn with_added_labels(self, added: &[(String, String)]) -> Self {
        match self.replica_label(&added.iter().cloned().collect()) {
            Some(name) => Self::HaReplica(name.clone()),
            None => self,
        }
    }

    /// Fails with the reason if a metric with this temporality must be rejected.
    pub(crate) fn check_temporality(
        &self,
        temporality: Option<AggregationTemporality>,
    ) -> Result<(), &'static str> {
        match temporality {
            Some(AggregationTemporality::Unspecified) => Err(UNSPECIFIED),
            Some(AggregationTemporality::Delta) if *self == Self::Disabled => Err(DISABLED),
            _ => Ok(()),
        }
    }

    /// Fails with the reason if a delta with these labels must be rejected.
    pub(crate) fn check_labels(&self, labels: &LabelMap) -> Result<(), String> {
        let Some(name) = self.replica_label(labels) else { return Ok(()) };
        Err(format!(
            "delta has the HA replica label {name:?} (ha_replica_labels), and HA deduplication \
             would change its total; remove the label, because identical deltas are stored once \
             without it"
        ))
    }

    fn replica_label(&self, labels: &LabelMap) -> Option<&String> {
        let is_set = |name: &&String| labels.get(*name).is_some_and(|value| !value.is_empty());
        match self {
            Self::Disabled => None,
            Self::Enabled { replica_labels } => replica_labels.iter().find(is_set),
            Self::HaReplica(name) => Some(name),
        }
    }
}
