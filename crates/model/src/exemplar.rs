//! Exemplars, which link samples to traces.

use std::cmp::Ordering;

use crate::Labels;

/// An exemplar: a label set (usually a trace ID), a value and a timestamp.
#[derive(Clone, Debug)]
pub struct Exemplar {
    /// The exemplar's own labels, excluding the labels of its series.
    pub labels: Labels,
    /// The observed value.
    pub value: f64,
    /// The timestamp in milliseconds since the epoch.
    pub timestamp: i64,
}

impl Exemplar {
    /// Compares exemplars by timestamp, then by value bits, then by labels.
    pub fn total_cmp(&self, other: &Self) -> Ordering {
        let key = |e: &Self| (e.timestamp, e.value.to_bits());
        key(self).cmp(&key(other)).then_with(|| self.labels.cmp(&other.labels))
    }
}

/// Compares values bitwise, so identical NaNs are equal.
impl PartialEq for Exemplar {
    fn eq(&self, other: &Self) -> bool {
        let key = |e: &Self| (e.timestamp, e.value.to_bits());
        key(self) == key(other) && self.labels == other.labels
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equality_compares_value_bits() {
        let exemplar = |value| Exemplar { labels: Labels::empty(), value, timestamp: 1 };
        let mut exemplars =
            vec![exemplar(f64::NAN), exemplar(f64::NAN), exemplar(0.0), exemplar(-0.0)];
        exemplars.dedup();
        assert_eq!(exemplars.len(), 3);
    }
}
