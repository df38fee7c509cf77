//! A tenant's retention settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use varve_block::BlockEntry;
use varve_model::rollup::Resolution;
use varve_model::{Labels, Matcher, SeriesFilter, TenantId};

/// The retention and rollup settings of one tenant. All durations are in milliseconds.
#[derive(Clone, Debug, Default)]
pub struct Retention {
    /// Retention periods for specific series; 0 means forever. The first matching rule applies.
    pub rules: Vec<(Vec<Matcher>, i64)>,
    /// The retention period of series that match no rule; 0 means forever.
    pub others: i64,
    /// The retention period of raw samples, after which only rollups remain. 0 means no separate
    /// limit.
    pub raw: i64,
    /// The retention period of 5-minute rollups. 0 means no separate limit.
    pub five_minutes: i64,
    /// The retention period of 1-hour rollups. 0 means no separate limit.
    pub hour: i64,
    /// The age at which a day is rolled up even though its raw samples are still kept. With 0, a
    /// day is rolled up only when its raw samples are about to expire.
    pub rollups_after: i64,
    /// The age at which a day gets only 1-hour rollups, if `rollups_after` has not passed yet. 0
    /// means never.
    pub hour_rollups_after: i64,
    /// The minimum average number of samples per series in five minutes that a day needs to get
    /// 5-minute rollups at the age of `rollups_after`. Sparser days get them only when their raw
    /// samples are about to expire. With 0, rollups are built and replace raw samples at any
    /// density.
    pub min_density: u64,
}

/// The limits that change the labels of written series. The compactor only publishes them, so that
/// an import can apply them without the configuration of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LabelRules {
    /// The rules of all tenants that are not in `tenants`.
    pub default: Value,
    /// The rules of the other tenants, by name.
    pub tenants: BTreeMap<String, Value>,
}

/// A source of per-tenant retention settings, which may change at any time.
pub trait RetentionSource: Send + Sync {
    /// Returns the tenant's current settings.
    fn retention(&self, tenant: &TenantId) -> Retention;

    /// Returns the default settings, and the settings of each tenant that has its own.
    fn all(&self) -> (Retention, Vec<(TenantId, Retention)>);

    /// Returns the label rules to publish together with the retention settings.
    fn label_rules(&self) -> Option<LabelRules> {
        None
    }
}

impl Retention {
    /// Returns the name of the limit that removes a series from a day that ended `age` ago, if there
    /// is one. Expired raw samples do not count as removed while their rollups are kept.
    pub fn exceeded_limit(&self, labels: &Labels, age: i64, is_raw: bool) -> Option<&'static str> {
        let is_past = |keep: i64| (1..=age).contains(&keep);
        let rule = self
            .rules
            .iter()
            .find(|(matchers, _)| matchers.iter().all(|m| m.matches(labels.get(m.name()))));
        let (keep, limit) =
            rule.map_or((self.others, "retention"), |(_, keep)| (*keep, "retention_rules"));
        let has_no_rollups =
            is_past(self.hour) && (!is_raw || (is_past(self.raw) && is_past(self.five_minutes)));
        is_past(keep).then_some(limit).or(has_no_rollups.then_some("rollup_1h_retention"))
    }

    /// Returns the longest retention period of any series, or `None` if some are kept forever.
    pub(crate) fn longest(&self) -> Option<i64> {
        let all = || self.rules.iter().map(|(_, keep)| *keep).chain([self.others]);
        if all().any(|keep| keep <= 0) { None } else { all().max() }
    }

    /// Returns the shortest period after which any data is removed, or `None` if all data is kept.
    pub(crate) fn shortest(&self) -> Option<i64> {
        let periods = [self.others, self.raw, self.five_minutes, self.hour];
        self.rules.iter().map(|(_, keep)| *keep).chain(periods).filter(|keep| *keep > 0).min()
    }

    /// Returns the retention period of raw samples, if it is shorter than the overall retention.
    pub(crate) fn raw(&self) -> Option<i64> {
        (self.raw > 0 && self.longest().is_none_or(|keep| self.raw < keep)).then_some(self.raw)
    }

    /// Returns the retention period of the rollups of `resolution`, or `None` if they have no
    /// separate limit.
    pub(crate) fn of_rollups(&self, resolution: Resolution) -> Option<i64> {
        let keep = if resolution == Resolution::Hour { self.hour } else { self.five_minutes };
        (keep > 0).then_some(keep)
    }

    /// Returns the resolution whose retention period applies to `block`. No coarser rollup outlives
    /// an imported rollup, so the period of one-hour rollups applies to it.
    pub(crate) fn class_of(block: &BlockEntry) -> Option<Resolution> {
        match block.is_imported_rollup() {
            true => Some(Resolution::Hour),
            false => Resolution::from_ms(block.resolution),
        }
    }

    /// Returns whether rollups of `resolution` are kept for a day that ended `age` ago.
    pub(crate) fn keeps_rollups(&self, resolution: Resolution, age: i64) -> bool {
        self.of_rollups(resolution).is_none_or(|keep| age < keep)
    }

    /// Returns the age at which days are rolled up to `resolution`, or `None` if they never are.
    /// For raw samples, returns the age at which days get their first rollup.
    pub(crate) fn rollup_age(&self, resolution: Resolution) -> Option<i64> {
        let early = if resolution == Resolution::FiveMinutes { 0 } else { self.hour_rollups_after };
        [early, self.rollups_after].into_iter().filter(|age| *age > 0).chain(self.raw()).min()
    }

    /// Returns the times up to which all or some series are past their retention at `now_ms`.
    pub(crate) fn cutoffs(&self, now_ms: i64) -> Vec<i64> {
        let all = self.rules.iter().map(|(_, keep)| *keep).chain([self.others]);
        all.filter(|keep| *keep > 0).map(|keep| now_ms.saturating_sub(keep)).collect()
    }

    /// Returns a filter that keeps the series that are still within their retention period, for a
    /// day that ended `age` milliseconds ago.
    pub(crate) fn filter(&self, age: i64) -> SeriesFilter {
        let stays = |keep: i64| keep <= 0 || age < keep;
        let rules = self.rules.iter().map(|(matchers, keep)| (matchers.clone(), stays(*keep)));
        SeriesFilter::new(rules.chain([(Vec::new(), stays(self.others))]).collect())
    }
}
