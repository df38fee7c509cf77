//! The retention settings that a compactor publishes, and their comparison.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use varve_model::{Error, Matcher, TenantId};

use crate::{LabelRules, Retention, RetentionSource};

/// The retention settings of one compactor, as stored in the bucket. The default has no limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    /// A description of the compactor's node, for messages.
    pub(super) node: String,
    /// The end of the delay if these settings are a *hold*, in milliseconds since the epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) held_until_ms: Option<i64>,
    pub(super) max_bucket_size: u64,
    pub(super) default: Periods,
    pub(super) tenants: BTreeMap<String, Periods>,
    /// Release 0.3.0 does not publish the label rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) label_rules: Option<LabelRules>,
}

/// The periods of a [`Retention`], in milliseconds. 0 means no limit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Periods {
    /// The retention rules, each as a selector without its braces and a period.
    rules: Vec<(String, i64)>,
    others: i64,
    raw: i64,
    five_minutes: i64,
    hour: i64,
}

impl Periods {
    fn of(retention: &Retention) -> Self {
        let Retention { others, raw, five_minutes, hour, .. } = *retention;
        let rules = retention.rules.iter().map(|(matchers, keep)| {
            let matchers: Vec<String> = matchers.iter().map(ToString::to_string).collect();
            (matchers.join(","), *keep)
        });
        Self { rules: rules.collect(), others, raw, five_minutes, hour }
    }

    /// Returns the selector and the period of each rule, and last the period of all other series.
    fn by_series(&self) -> impl Iterator<Item = (Option<&str>, i64)> {
        let rules = self.rules.iter().map(|(selector, keep)| (Some(selector.as_str()), *keep));
        rules.chain([(None, self.others)])
    }

    fn longest(&self) -> i64 {
        self.by_series().map(|(_, keep)| keep).fold(self.others, longer)
    }

    /// Returns a retention without rules that keeps everything that these periods keep.
    pub(super) fn without_rules(&self) -> Retention {
        let Self { raw, five_minutes, hour, .. } = *self;
        Retention { others: self.longest(), raw, five_minutes, hour, ..Retention::default() }
    }

    /// Returns a retention with these periods. `parse` converts a selector with its braces.
    ///
    /// If a selector is invalid, all series get the longest period. Releases up to 0.3.0 published
    /// label names without their quotes.
    pub(super) fn parse(&self, parse: impl Fn(&str) -> Result<Vec<Matcher>, Error>) -> Retention {
        let rules = self.rules.iter();
        let rules = rules.map(|(text, keep)| Some((parse(&format!("{{{text}}}")).ok()?, *keep)));
        match rules.collect() {
            Some(rules) => Retention { rules, others: self.others, ..self.without_rules() },
            None => self.without_rules(),
        }
    }

    /// Returns whether these periods may remove data that `old` keeps. Different selectors are
    /// assumed to have series in common.
    fn shorten(&self, old: &Self) -> bool {
        let is_shorter = |period: i64, than: i64| longer(period, than) != period;
        let is_shadowed = |periods: &Self, position: usize, selector: Option<&str>| {
            periods.by_series().take(position).any(|(earlier, _)| earlier == selector)
        };
        let of_series = self.by_series().enumerate().any(|(at, (selector, keep))| {
            old.by_series().enumerate().any(|(old_at, (old_selector, old_keep))| {
                // A series gets both periods only if neither selector comes earlier in the other list.
                is_shorter(keep, old_keep)
                    && !is_shadowed(old, old_at, selector)
                    && !is_shadowed(self, at, old_selector)
            })
        });
        let of_resolutions =
            [(self.raw, old.raw), (self.five_minutes, old.five_minutes), (self.hour, old.hour)];
        of_series
            || of_resolutions.into_iter().any(|(keep, old_keep)| {
                is_shorter(keep, old_keep) && is_shorter(keep, old.longest())
            })
    }

    /// Extends `retention` so that it keeps everything that these periods keep.
    pub(super) fn extend(&self, retention: &mut Retention) {
        let own = Self::of(retention);
        if !own.shorten(self) {
            return;
        }
        if own.rules.iter().map(|rule| &rule.0).eq(self.rules.iter().map(|rule| &rule.0)) {
            let rules = retention.rules.iter_mut().zip(&self.rules);
            rules.for_each(|((_, keep), (_, other))| *keep = longer(*keep, *other));
            retention.others = longer(own.others, self.others);
        } else {
            // The series that different rules select cannot be compared.
            retention.rules.clear();
            retention.others = longer(own.longest(), self.longest());
        }
        retention.raw = longer(own.raw, self.raw);
        retention.five_minutes = longer(own.five_minutes, self.five_minutes);
        retention.hour = longer(own.hour, self.hour);
    }
}

/// Returns the larger of two limits, where 0 means no limit.
pub(super) fn longer<T: Copy + Default + Ord>(one: T, other: T) -> T {
    if one.min(other) <= T::default() { T::default() } else { one.max(other) }
}

impl Settings {
    pub(super) fn new(node: &str, source: &dyn RetentionSource, max_bucket_size: u64) -> Self {
        let (default, tenants) = source.all();
        let tenants =
            tenants.iter().map(|(id, retention)| (id.to_string(), Periods::of(retention)));
        Self {
            node: node.to_owned(),
            held_until_ms: None,
            max_bucket_size,
            default: Periods::of(&default),
            tenants: tenants.collect(),
            label_rules: source.label_rules(),
        }
    }

    pub(super) fn of(&self, tenant: &TenantId) -> &Periods {
        self.of_name(tenant.as_str())
    }

    fn of_name(&self, tenant: &str) -> &Periods {
        self.tenants.get(tenant).unwrap_or(&self.default)
    }

    /// Names the settings that differ from `other`.
    pub(super) fn differences(&self, other: &Self) -> Vec<String> {
        self.compare(other, Periods::ne, self.max_bucket_size != other.max_bucket_size)
    }

    /// Names the settings that may remove data that `old` keeps.
    pub(super) fn shortenings(&self, old: &Self) -> Vec<String> {
        let is_smaller = longer(self.max_bucket_size, old.max_bucket_size) != self.max_bucket_size;
        self.compare(old, Periods::shorten, is_smaller)
    }

    /// Names the periods for which `selects` returns `true`, and the size limit if `selects_size`.
    fn compare(
        &self,
        other: &Self,
        selects: fn(&Periods, &Periods) -> bool,
        selects_size: bool,
    ) -> Vec<String> {
        let default =
            selects(&self.default, &other.default).then(|| "the default retention".to_owned());
        let tenants: BTreeSet<&String> = self.tenants.keys().chain(other.tenants.keys()).collect();
        let tenants = tenants
            .into_iter()
            .filter(|tenant| selects(self.of_name(tenant), other.of_name(tenant)))
            .map(|tenant| format!("the retention of tenant {tenant}"));
        let size = selects_size.then(|| "compactor.max_bucket_size".to_owned());
        default.into_iter().chain(tenants).chain(size).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn periods(rules: &[(&str, i64)], others: i64) -> Periods {
        let rules = rules.iter().map(|(selector, keep)| ((*selector).to_owned(), *keep));
        Periods { rules: rules.collect(), others, ..Periods::default() }
    }

    #[test]
    fn published_rules_are_promql() {
        let rules = vec![(vec![Matcher::equal("a/b", "\u{a0}")], 90)];
        let retention = Retention { rules: rules.clone(), others: 30, ..Retention::default() };
        let published = Periods::of(&retention);
        let parsed = published.parse(|text| {
            assert_eq!(text, r#"{"a/b"="\u00a0"}"#);
            Ok(rules[0].0.clone())
        });
        assert_eq!((&parsed.rules, parsed.others), (&rules, 30));
        let unreadable = published.parse(|_| Err(Error::invalid("invalid selector")));
        assert_eq!((unreadable.rules.len(), unreadable.others), (0, 90));
    }

    #[test]
    fn only_changes_that_can_remove_data_are_shortenings() {
        let old = periods(&[("slo", 90), ("dev", 7)], 30);
        for (new, expected) in [
            (old.clone(), false),
            (periods(&[], 0), false),
            (periods(&[("slo", 90)], 30), false),
            (periods(&[("slo", 90), ("dev", 8)], 30), false),
            (periods(&[("slo", 90), ("audit", 60), ("dev", 7)], 30), false),
            (Periods { raw: 90, ..old.clone() }, false),
            (Periods { raw: 89, ..old.clone() }, true),
            (Periods { hour: 10, ..old.clone() }, true),
            (periods(&[("slo", 90), ("dev", 7)], 29), true),
            (periods(&[("dev", 7)], 30), true),
            (periods(&[("dev", 7), ("slo", 90)], 30), true),
            (periods(&[("slo", 90), ("dev|test", 7)], 30), true),
        ] {
            assert_eq!(new.shorten(&old), expected, "{new:?}");
        }
        assert!(old.shorten(&Periods::default()));
    }
}
