//! Determines the rules of a backfill, from the loaded groups or from the request.

use std::sync::Arc;

use varve_model::{Error, TenantId, TimeRange};
use varve_service::BackfillRequest;

use super::report::Report;
use crate::Ruler;
use crate::discovery::GroupDefinition;
use crate::rules::{Group, GroupConfig, Rule, RuleFile};

/// The file name of a group that is only in the request. It determines the group's slots.
const REQUEST_FILE: &str = "backfill";

/// A rule with the settings of its group.
pub(super) struct SelectedRule {
    /// A copy of the group that has only this rule and is not restricted to a `for_each` value.
    pub(super) group: Group,
    pub(super) for_each: Option<String>,
}

impl SelectedRule {
    pub(super) fn rule(&self) -> &Rule {
        &self.group.rules[0]
    }

    /// Returns the range of the timestamps that the results for `slots` have.
    pub(super) fn sample_range(&self, slots: TimeRange) -> TimeRange {
        TimeRange::new(slots.start - self.group.offset, slots.end - self.group.offset)
    }
}

impl Ruler {
    /// Returns the rules that `request` selects. A loaded group is reported and skipped if it is
    /// invalid or may not read its source tenants.
    ///
    /// # Errors
    /// Fails if the request's rules are invalid, a requested group does not exist or no rule remains.
    pub(super) fn select_rules(
        &self,
        tenant: &TenantId,
        request: &BackfillRequest,
        loaded: &[GroupDefinition],
        report: &mut Report<'_>,
    ) -> Result<Vec<Arc<SelectedRule>>, Error> {
        let mut groups = match (&request.rules, &request.for_each) {
            (Some(yaml), for_each) => request_groups(tenant, yaml, for_each.as_ref(), loaded)?,
            (None, None) => loaded.to_vec(),
            (None, Some(_)) => {
                return Err(Error::invalid("for_each applies only to rules in the request body"));
            }
        };
        let names = &request.groups;
        if let Some(name) = names.iter().find(|n| groups.iter().all(|g| g.config.name != **n)) {
            let place = if request.rules.is_some() { "the request" } else { "the loaded rules" };
            return Err(Error::invalid(format!("rule group {name:?} is not in {place}")));
        }
        groups.retain(|group| names.is_empty() || names.contains(&group.config.name));
        let (mut rules, mut first_error) = (Vec::new(), None);
        for group in &groups {
            if request.rules.is_some() {
                group.config.charge(&self.shared.storage.parse_options(), &request.memory)?;
            }
            let allowed = self.shared.storage.access.check_group(tenant, &group.config);
            match allowed.map_err(Error::invalid).and_then(|()| self.split_group(group)) {
                Ok(split) => rules.extend(split),
                Err(error) if request.rules.is_some() => return Err(error),
                Err(error) => {
                    report.add_failure(format!("{}: {error}", group.key.file));
                    first_error.get_or_insert(error);
                }
            }
        }
        if rules.is_empty() {
            let message = format!("there are no rules to backfill for tenant {tenant}");
            return Err(first_error.unwrap_or_else(|| Error::invalid(message)));
        }
        Ok(rules)
    }

    /// Compiles each rule of a group separately.
    pub(super) fn split_group(
        &self,
        GroupDefinition { key, for_each, config, .. }: &GroupDefinition,
    ) -> Result<Vec<Arc<SelectedRule>>, Error> {
        // The error of the whole group has the positions of all invalid rules.
        self.shared.compile(key.clone(), config).map_err(Error::invalid)?;
        let settings = GroupConfig { rules: Vec::new(), ..config.clone() };
        let rules = config.rules.iter().map(|rule| {
            let config = GroupConfig { rules: vec![rule.clone()], ..settings.clone() };
            let group = self.shared.compile(key.clone(), &config).map_err(Error::invalid)?;
            Ok(Arc::new(SelectedRule { group, for_each: for_each.clone() }))
        });
        rules.collect()
    }
}

/// Parses a rule file or a single group. A group that has the name of a loaded group gets the slots
/// of that group, and by default its `for_each` label.
fn request_groups(
    tenant: &TenantId,
    yaml: &str,
    for_each: Option<&String>,
    loaded: &[GroupDefinition],
) -> Result<Vec<GroupDefinition>, Error> {
    let invalid = |error: String| Error::invalid(format!("invalid rules in the request: {error}"));
    let keys: serde_json::Value = varve_runtime::config::parse(yaml).unwrap_or_default();
    let configs = match keys.get("name") {
        Some(_) => vec![varve_runtime::config::parse(yaml).map_err(|e| invalid(e.to_string()))?],
        None => RuleFile::parse(yaml.as_bytes()).map_err(invalid)?,
    };
    let definition = |config: GroupConfig| {
        let namesake = loaded.iter().find(|group| group.config.name == config.name);
        let file = namesake.map_or(REQUEST_FILE, |group| &group.key.file);
        let for_each = for_each.or_else(|| namesake?.for_each.as_ref());
        GroupDefinition::new(tenant, file, for_each, config)
    };
    Ok(configs.into_iter().map(definition).collect())
}
