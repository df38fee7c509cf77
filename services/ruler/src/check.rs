//! Validates the rule files that the ruler's settings refer to, without starting a ruler.

use std::path::Path;
use std::sync::Arc;

use varve_promql::parse::Options;

use crate::config::tenant_or_default;
use crate::rules::{CachedFile, Group, GroupKey, paths};
use crate::source_access::SourceAccess;
use crate::{Config, SourceGrantsFn};

/// Checks the rule files. Returns one message for each error, which names the file, and one for each
/// pattern that matches no file.
pub fn check(config: &Config, parse_options: &Options, grants: SourceGrantsFn) -> Vec<String> {
    let access = SourceAccess { grants, tenants: Arc::default() };
    let mut errors = Vec::new();
    for files in &config.rule_files {
        let tenant = tenant_or_default(files.tenant.as_deref());
        let matched = paths(Path::new(&files.path));
        if matched.is_empty() {
            errors.push(format!("ruler.rule_files: no file matches {}", files.path));
        }
        for path in matched {
            let mut file = CachedFile::default();
            file.refresh(&path);
            let file_name = path.display().to_string();
            let groups = file.groups.iter().filter_map(|group| {
                let key = GroupKey::new(&tenant, &file_name, &group.name);
                let key = key.with_any_value(files.for_each.as_deref());
                Group::new(key, group, config, parse_options).err()
            });
            let denied =
                file.groups.iter().filter_map(|group| access.check_group(&tenant, group).err());
            let file_errors = file.error.iter().cloned().chain(groups).chain(denied);
            errors.extend(
                file_errors.map(|error| format!("failed to load rule file {file_name}: {error}")),
            );
        }
    }
    errors
}
