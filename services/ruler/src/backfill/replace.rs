//! Deletes the earlier results of the rules of a backfill.
//!
//! Samples do not record which rule wrote them, so the deletion selects series by the labels that
//! the rule's definition determines.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{Error, MatchOp, Matcher, TimeRange};

use super::run::Run;
use super::selection::SelectedRule;
use crate::Ruler;
use crate::discovery::GroupDefinition;

/// Maximum number of selectors in one deletion. The catalog limits their total size.
const MAX_SELECTORS: usize = 200;

impl Ruler {
    /// Checks that replacing the results of `rules` deletes no results of another loaded group.
    pub(super) fn check_replaceable(
        &self,
        rules: &[Arc<SelectedRule>],
        loaded: &[GroupDefinition],
    ) -> Result<(), Error> {
        let replaced = rules.iter().map(|r| r.rule());
        let selectors: Vec<_> = replaced.flat_map(|r| r.metrics().map(|m| r.selector(m))).collect();
        let others = loaded.iter().flat_map(|group| self.split_group(group)).flatten();
        for other in others {
            let (group, name) = (&other.group.key.name, &other.rule().name);
            let is_same =
                |r: &Arc<SelectedRule>| r.group.key.name == *group && r.rule().name == *name;
            let is_deleted = |m: &str| selectors.iter().any(|s| other.rule().may_match(m, s));
            if !rules.iter().any(is_same) && other.rule().metrics().any(is_deleted) {
                return Err(Error::invalid(format!(
                    "replace would also delete the results of rule {name:?} in the loaded group \
                     {group:?}; include that group in the backfill"
                )));
            }
        }
        Ok(())
    }
}

impl Run<'_> {
    /// Deletes the results of `rules` in the backfill's range. Results up to `expired_ms` are kept,
    /// because they cannot be stored again.
    pub(super) async fn delete_results(
        &self,
        rules: &[Arc<SelectedRule>],
        expired_ms: i64,
    ) -> Result<(), Error> {
        let mut by_range: BTreeMap<TimeRange, Vec<Vec<Matcher>>> = BTreeMap::new();
        for rule in rules {
            let has_label = |label: &String| Matcher::new(MatchOp::NotEqual, label, "");
            let for_each = rule.for_each.as_ref().map(has_label).transpose();
            let for_each = for_each.map_err(|e| Error::invalid(e.to_string()))?;
            let TimeRange { start, end } = rule.sample_range(self.range);
            let selectors = by_range.entry(TimeRange::new(start.max(expired_ms), end)).or_default();
            for selector in rule.rule().metrics().map(|metric| rule.rule().selector(metric)) {
                selectors.push(selector.into_iter().chain(for_each.clone()).collect());
            }
        }
        by_range.retain(|range, _| !range.is_empty());
        for (range, selectors) in by_range {
            for selectors in selectors.chunks(MAX_SELECTORS) {
                let host = &self.ruler.deps.backfiller.host;
                host.delete_series(self.tenant.clone(), selectors.to_vec(), range).await?;
            }
        }
        Ok(())
    }
}
