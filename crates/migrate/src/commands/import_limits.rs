//! The limits of a destination tenant, and their effect on imported blocks.

use std::collections::BTreeMap;

use varve_model::TenantId;
use varve_model::rollup::Resolution;
use varve_runtime::config::HumanDuration;
use varve_runtime::{Clock, SystemClock};

use crate::import::{Job, LabelLimits};

/// The limits of a tenant that affect an import.
#[derive(Clone, Debug)]
pub struct TenantLimits {
    /// The retention period of series that match no retention rule. 0 is unlimited.
    pub retention: HumanDuration,
    /// The selector and the period of each retention rule. 0 is unlimited.
    pub retention_rules: Vec<(String, HumanDuration)>,
    /// The period after which only rollups are kept. 0 is unlimited.
    pub raw_retention: HumanDuration,
    /// The retention period of one-hour rollups and of imported rollups. 0 is unlimited.
    pub rollup_retention: HumanDuration,
    /// The limits that determine the labels of the series.
    pub labels: LabelLimits,
}

/// The retention limit that an imported block exceeds.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Expiry {
    /// The named limit deletes all samples.
    All(&'static str),
    /// The retention rule with this selector deletes its series.
    Rule(String),
    /// `retention` deletes the series that match no retention rule.
    Unmatched,
    /// `raw_retention` leaves only rollups.
    RolledUp,
}

impl TenantLimits {
    /// Returns the limits that a block exceeds at the age of `age_ms`, with their periods.
    fn exceeded(&self, resolution: Resolution, age_ms: i64) -> Vec<(Expiry, HumanDuration)> {
        let has_rules = !self.retention_rules.is_empty();
        let mut periods = vec![
            (if has_rules { Expiry::Unmatched } else { Expiry::All("retention") }, self.retention),
            match resolution {
                Resolution::Raw => (Expiry::RolledUp, self.raw_retention),
                _ => (Expiry::All("rollup_1h_retention"), self.rollup_retention),
            },
        ];
        let rules = self.retention_rules.iter();
        periods.extend(rules.map(|(selector, keep)| (Expiry::Rule(selector.clone()), *keep)));
        periods.retain(|(_, period)| (1..=age_ms).contains(&period.as_ms()));
        match periods.iter().find(|(expiry, _)| matches!(expiry, Expiry::All(_))) {
            Some(all) => vec![all.clone()],
            None => periods,
        }
    }
}

/// Returns warnings about blocks that are older than a retention period, one for each tenant and
/// period.
pub(super) fn retention_warnings(
    jobs: &[Job],
    limits: &dyn Fn(&TenantId) -> TenantLimits,
) -> Vec<String> {
    let now = SystemClock.now_ms();
    let mut expired: BTreeMap<(&TenantId, Expiry), (HumanDuration, usize)> = BTreeMap::new();
    for job in jobs {
        let limits = limits(&job.tenant);
        let ages = job.blocks.iter().map(|block| now.saturating_sub(block.meta.max_time));
        for (expiry, period) in ages.flat_map(|age| limits.exceeded(job.resolution, age)) {
            expired.entry((&job.tenant, expiry)).or_insert((period, 0)).1 += 1;
        }
    }
    let warnings = expired.into_iter().map(|((tenant, expiry), (period, blocks))| {
        let deleted = "the compactor will delete their samples";
        let partly_deleted = "the compactor will delete these series from them";
        let (data, effect, limit) = match &expiry {
            Expiry::All(limit) => ("samples", deleted, *limit),
            Expiry::Rule(selector) => (selector.as_str(), partly_deleted, "retention_rules"),
            Expiry::Unmatched => {
                ("series that match no retention rule", partly_deleted, "retention")
            }
            Expiry::RolledUp => (
                "raw samples",
                "will be kept as rollups only; existing rollup windows are not changed",
                "raw_retention",
            ),
        };
        format!(
            "tenant {tenant} keeps {data} for {period}: {blocks} blocks are older, and {effect} \
             (see the `{limit}` limit)"
        )
    });
    warnings.collect()
}
