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
        let reason = format!("metric {metric:?}: {cause}");
        if points > 0 && !self.reasons.contains(&reason) {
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
