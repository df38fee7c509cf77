//! Detects a `--var` value that selects no data, such as a misspelled cluster.
//!
//! A value can reach a query through other variables, and in any format. The dashboard is therefore
//! expanded again with another value. The parts of a query that change depend on the variable.

use varve_model::{MatchOp, Matcher};
use varve_promql::parse::{Options, parse_expr};

use super::Comparison;
use super::dashboards::{Dashboard, PanelQuery};
use super::variables::Variables;

/// An expanded query of a panel, and whether either server has returned data for it.
pub(super) struct QueryResult<'a> {
    pub(super) source: &'a PanelQuery,
    pub(super) query: String,
    pub(super) has_data: bool,
}

impl Comparison {
    /// Records for each overridden variable whether its value has data in `dashboard`.
    pub(super) async fn check_overrides(
        &mut self,
        dashboard: &Dashboard,
        variables: &Variables,
        results: &[QueryResult<'_>],
    ) {
        for name in self.options.variables.keys() {
            if self.has_data.get(name) != Some(&true)
                && let Some(found) = self.value_has_data(name, dashboard, variables, results).await
            {
                self.has_data.insert(name.clone(), found);
            }
        }
    }

    /// Returns `None` if `dashboard` needs no data for the value of the variable `name`.
    async fn value_has_data(
        &self,
        name: &str,
        dashboard: &Dashboard,
        variables: &Variables,
        results: &[QueryResult<'_>],
    ) -> Option<bool> {
        let ([old, new], range) = (&self.servers, self.range);
        let mut altered = self.options.variables.clone();
        // With this prefix, a number or a duration stays valid.
        altered.get_mut(name)?.insert(0, '1');
        let altered = Variables::new(dashboard, &altered, old, range).await;
        let mut is_needed = variables.has_empty_dependent(dashboard, name);
        for QueryResult { source, query, has_data } in results {
            let others = altered.expand(&source.text, &source.repeats).unwrap_or_default();
            if others.contains(query) {
                continue;
            }
            let unchanged: Vec<Matcher> =
                others.iter().flat_map(|q| selectors(q)).flatten().collect();
            let has_value = |matcher: &Matcher| !unchanged.contains(matcher);
            let requires_value =
                |m: &Matcher| has_value(m) && matches!(m.op(), MatchOp::Equal | MatchOp::Regex);
            let mut selectors = selectors(query);
            let is_in_selector = selectors.iter().flatten().any(has_value);
            selectors.retain(|matchers| matchers.iter().any(requires_value));
            // A value that only excludes series needs no data.
            if is_in_selector && selectors.is_empty() {
                continue;
            }
            is_needed = true;
            if *has_data
                && (!is_in_selector
                    || old.has_series(&selectors, range).await
                    || new.has_series(&selectors, range).await)
            {
                return Some(true);
            }
        }
        is_needed.then_some(false)
    }
}

/// Returns the matchers of each selector of `query`. An invalid query has no selectors.
fn selectors(query: &str) -> Vec<Vec<Matcher>> {
    let Ok(expr) = parse_expr(query, &Options::all()) else { return Vec::new() };
    expr.selectors().iter().map(|one| one.matchers.clone()).collect()
}
