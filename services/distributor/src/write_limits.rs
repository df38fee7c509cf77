//! Applies a tenant's limits to samples that are written directly as blocks.

use varve_model::{Histogram, Labels};
use varve_relabel::relabel;
use varve_service::{NamedLimit, WriteLimits};

use crate::{Limits, Reason, validate};

impl WriteLimits for Limits {
    fn stored_labels(&self, labels: &Labels) -> Result<Labels, &'static str> {
        let is_replica_label = |name: &str| self.ha_replica_labels.iter().any(|l| l == name);
        let pairs: Vec<_> = labels.iter().filter(|(name, _)| !is_replica_label(name)).collect();
        let labels = validate::labels(&pairs, self).map_err(|(reason, _)| limit_name(reason))?;
        relabel(&labels, &self.write_relabel_configs).ok_or("write_relabel_configs")
    }

    fn check_histogram(&self, histogram: &Histogram) -> Result<(), &'static str> {
        let limit = self.max_native_histogram_buckets as usize;
        match limit > 0 && validate::buckets(histogram) > limit {
            true => Err(limit_name(Reason::TooManyBuckets)),
            false => Ok(()),
        }
    }

    fn raw_sample_retention(&self, labels: Option<&Labels>) -> Option<NamedLimit> {
        let keep = labels.map_or(self.longest_retention(), |labels| {
            let rule = self.retention_rules.iter().find(|rule| {
                rule.series.matchers().iter().all(|m| m.matches(labels.get(m.name())))
            });
            rule.map_or(self.retention, |rule| rule.keep)
        });
        let setting = if keep == self.retention { "retention" } else { "retention_rules" };
        let periods = [(keep, setting), (self.raw_retention, "raw_retention")];
        lowest(periods.map(|(period, setting)| (period.as_ms().unsigned_abs(), setting)))
    }

    fn series_limit(&self, metric: &str) -> Option<NamedLimit> {
        let of_metric = match self.max_series_per_metric_overrides.get(metric) {
            Some(limit) => (*limit, "max_series_per_metric_overrides"),
            None => (self.max_series_per_metric, "max_series_per_metric"),
        };
        lowest([of_metric, (self.max_series, "max_series")])
    }
}

fn limit_name(reason: Reason) -> &'static str {
    reason.setting().unwrap_or(reason.as_str())
}

/// Returns the lower of two limits, of which 0 means unlimited.
fn lowest(limits: [(u64, &'static str); 2]) -> Option<NamedLimit> {
    let enabled = limits.into_iter().filter(|(value, _)| *value > 0);
    enabled.map(|(value, setting)| NamedLimit { value, setting }).min()
}
