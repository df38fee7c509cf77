//! The external labels of a Prometheus server, and matchers on them.
//!
//! Prometheus evaluates matchers against its stored series, which lack the external labels. A
//! series has an external label's value unless it has its own label of that name.

use std::collections::BTreeMap;

use serde::Deserialize;
use varve_model::{Labels, Matcher};
use varve_promql::label_match::allows_label;
use varve_runtime::config;

use crate::selector::{has_label, non_empty};

/// The `global.external_labels` of a Prometheus server.
#[derive(Clone, Debug, Default)]
pub struct ExternalLabels(Labels);

#[derive(Default, Deserialize)]
struct PrometheusConfig {
    global: GlobalConfig,
}

#[derive(Default, Deserialize)]
struct GlobalConfig {
    #[serde(default)]
    external_labels: BTreeMap<String, String>,
}

impl ExternalLabels {
    /// Extracts the labels from the configuration that `/api/v1/status/config` returns.
    ///
    /// # Errors
    /// Fails if the `global` section is invalid.
    pub fn from_config(yaml: &str) -> Result<Self, String> {
        // Parse only the `global` section, because scrape configurations can take megabytes.
        let mut lines = yaml.split_inclusive('\n').skip_while(|line| !line.starts_with("global:"));
        let Some(first) = lines.next() else { return Ok(Self::default()) };
        let nested = lines.take_while(|line| line.starts_with(char::is_whitespace));
        let section: String = [first].into_iter().chain(nested).collect();
        let PrometheusConfig { global } = config::parse(&section).map_err(|e| e.to_string())?;
        Labels::from_pairs(global.external_labels).map(Self).map_err(|e| e.to_string())
    }

    /// Returns the labels, sorted by name.
    pub fn labels(&self) -> &Labels {
        &self.0
    }

    /// Returns `stored` with the external labels that it does not already have.
    pub(crate) fn add(&self, stored: &Labels) -> Labels {
        let mut builder = stored.builder();
        for (name, value) in self.0.iter().filter(|(name, _)| stored.get(name).is_empty()) {
            builder.set(name, value);
        }
        builder.build()
    }

    /// Returns one selector for stored series that covers `matchers`. The selector also matches
    /// series whose own value of an external label fails `matchers`, so the caller must filter the
    /// result.
    pub(crate) fn widen(&self, matchers: &[Matcher]) -> Vec<Matcher> {
        let mut widened = matchers.to_vec();
        for name in self.matched_names(matchers) {
            match self.satisfies(name, matchers) {
                true => widened.retain(|matcher| matcher.name() != name),
                false => widened.push(has_label(name)),
            }
        }
        non_empty(widened)
    }

    /// Returns selectors for stored series that together match exactly the series that match any
    /// of `selectors` once the external labels are added.
    pub(crate) fn expand(&self, selectors: &[Vec<Matcher>]) -> Vec<Vec<Matcher>> {
        let expand = |matchers: &Vec<Matcher>| {
            let mut alternatives = vec![matchers.clone()];
            for name in self.matched_names(matchers) {
                let inherits = |selector: &Vec<Matcher>| {
                    let others = selector.iter().filter(|matcher| matcher.name() != name);
                    others.cloned().chain([Matcher::equal(name, "")]).collect::<Vec<_>>()
                };
                let inheriting: Vec<_> = match self.satisfies(name, matchers) {
                    true => alternatives.iter().map(inherits).collect(),
                    false => Vec::new(),
                };
                alternatives.iter_mut().for_each(|selector| selector.push(has_label(name)));
                alternatives.extend(inheriting);
            }
            alternatives
        };
        selectors.iter().flat_map(expand).map(non_empty).collect()
    }

    /// Returns the names of the external labels that `matchers` refer to.
    fn matched_names<'a>(&'a self, matchers: &'a [Matcher]) -> impl Iterator<Item = &'a str> {
        let names = self.0.iter().map(|(name, _)| name);
        names.filter(|name| matchers.iter().any(|matcher| matcher.name() == *name))
    }

    /// Returns whether the external label `name` passes all matchers on that name.
    fn satisfies(&self, name: &str, matchers: &[Matcher]) -> bool {
        allows_label(matchers, name, self.0.get(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_read_from_the_global_section() {
        let parse = |yaml| ExternalLabels::from_config(yaml).unwrap().labels().to_string();
        let yaml = "global:\n  scrape_interval: 1m\n  external_labels:\n    note: |-\n      \
                    a\n\n      b\n    site: \"007\"\nscrape_configs:\n- job_name: [not parsed\n";
        assert_eq!(parse(yaml), r#"{note="a\n\nb", site="007"}"#);
        assert_eq!(parse("global:\n  scrape_interval: 1m\n"), "{}");
        assert_eq!(parse("server: {}\n"), "{}");
    }
}
