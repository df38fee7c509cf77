//! Lists the metrics that the loaded rules need, even if no evaluation has read them yet.

use std::collections::BTreeSet;

use varve_model::promql::selector;
use varve_model::{Error, ErrorKind, METRIC_NAME, Matcher, TenantId};

use crate::Ruler;

impl Ruler {
    /// Returns PromQL expressions that select the tenant's metrics that any rule reads or records.
    /// This includes the rules of other tenants, and `for_each` groups without an active value.
    ///
    /// # Errors
    /// Returns `Unavailable` until this ruler has loaded all rules.
    pub async fn rule_queries(&self, tenant: &TenantId) -> Result<Vec<String>, Error> {
        self.changes_applied(tenant).await;
        let cache = self.discovery.lock().await;
        if !cache.has_succeeded {
            return Err(Error::new(
                ErrorKind::Unavailable,
                "its ruler has not loaded all rules yet",
            ));
        }
        let (mut queries, mut names) = (BTreeSet::new(), BTreeSet::new());
        for (owner, group) in cache.all_configs() {
            if owner == tenant {
                names.extend(group.rules.iter().map(|rule| rule.record.as_str()));
            }
            if group.source_tenants.resolve(owner).contains(tenant) {
                queries.extend(group.rules.iter().map(|rule| rule.expr.as_str()));
                let maps = group.rules.iter().flat_map(|rule| [&rule.labels, &rule.annotations]);
                let templates = maps.chain([&group.labels]).flat_map(|map| map.values());
                names.extend(templates.flat_map(|template| queried_names(template)));
            }
        }
        names.remove("");
        let selectors = names.iter().map(|name| selector([Matcher::equal(METRIC_NAME, name)]));
        Ok(queries.into_iter().map(str::to_owned).chain(selectors).collect())
    }
}

/// Returns the words of a template that may run a query. A template builds its queries only when an
/// alert is active, so any word can be a metric name.
fn queried_names(template: &str) -> impl Iterator<Item = &str> {
    let has_query = template.contains("{{") && template.contains("query");
    let text = if has_query { template } else { "" };
    text.split(|c: char| !c.is_alphanumeric() && !"_:.".contains(c))
}
