//! Reports unreadable objects as a metric and as cluster problems.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use prometheus::{IntGauge, Registry};
use varve_bucket::paths::ObjectPath;
use varve_wire::v1::ClusterProblem;

/// The unreadable objects that the last rewrite found.
pub(crate) struct UnreadableObjects {
    causes: Mutex<BTreeMap<ObjectPath, String>>,
    count: IntGauge,
}

impl UnreadableObjects {
    pub(crate) fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let count = IntGauge::new(
            "varve_pushgateway_unreadable_objects",
            "Number of bucket objects with pushed metrics that cannot be read.",
        )?;
        registry.register(Box::new(count.clone()))?;
        Ok(Self { causes: Mutex::default(), count })
    }

    /// Replaces all objects with `found`, and logs the new ones.
    pub(crate) fn replace(&self, found: Vec<(ObjectPath, String)>) {
        let mut causes = self.causes.lock();
        for (path, cause) in found.iter().filter(|(path, _)| !causes.contains_key(path)) {
            tracing::warn!(%path, %cause, "failed to read pushed metrics, skipping the object");
        }
        *causes = found.into_iter().collect();
        self.count.set(causes.len() as i64);
    }

    /// Removes an object that has been deleted.
    pub(crate) fn remove(&self, path: &ObjectPath) {
        let mut causes = self.causes.lock();
        causes.remove(path);
        self.count.set(causes.len() as i64);
    }

    pub(crate) fn problems(&self) -> Vec<ClusterProblem> {
        let problem = |(path, cause): (&ObjectPath, &String)| ClusterProblem {
            summary: format!("failed to read pushed metrics from {path}: {cause}"),
            impact: "the metrics in this object are missing; other groups are not affected".into(),
            remedy: "send a PUT or DELETE request for the group, or delete the object".into(),
            group: "objects with pushed metrics are unreadable".to_owned(),
            runbook: "VarvePushedMetricsUnreadable".to_owned(),
            ..Default::default()
        };
        self.causes.lock().iter().map(problem).collect()
    }
}
