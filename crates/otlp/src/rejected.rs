//! Tracking of permanently rejected data points.

/// Maximum number of reasons included in a response.
const MAX_REPORTED_REASONS: usize = 3;

/// The permanently rejected data points of a request, and the reasons for rejecting them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectedPoints {
    /// Number of rejected data points.
    pub points: u64,
    reasons: Vec<String>,
}

impl RejectedPoints {
    /// Records `points` rejected data points of a metric.
    pub(crate) fn add(&mut self, points: usize, metric: &str, cause: &str) {
        self.points += points as u64;
        // One further reason is enough to report that the list is incomplete.
        if points == 0 || self.reasons.len() > MAX_REPORTED_REASONS {
            return;
        }
        let reason = format!("metric {metric:?}: {cause}");
        if !self.reasons.contains(&reason) {
            self.reasons.push(reason);
        }
    }

    /// Returns an error message with the first few reasons and their metrics, or an empty string if
    /// nothing was rejected.
    pub fn message(&self) -> String {
        let more = if self.reasons.len() > MAX_REPORTED_REASONS { "; ..." } else { "" };
        let reported = &self.reasons[..self.reasons.len().min(MAX_REPORTED_REASONS)];
        reported.join("; ") + more
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Comparing each reason with all earlier reasons would take quadratic time.
    #[test]
    fn number_of_stored_reasons_is_bounded() {
        let mut rejected = RejectedPoints::default();
        (0..100).for_each(|metric| rejected.add(1, &metric.to_string(), "x"));
        assert_eq!((rejected.points, rejected.reasons.len()), (100, MAX_REPORTED_REASONS + 1));
        assert_eq!(rejected.message(), r#"metric "0": x; metric "1": x; metric "2": x; ..."#);
    }
}
