//! Instrumentation scopes. They are no labels unless a setting says so, or unless the points
//! of several would be one series, of which Prometheus loses all but the first.

use std::collections::{BTreeSet, HashMap};

use crate::Options;
use crate::attributes::{Pairs, labels};
use crate::message::messages as m;
use crate::message::messages::metric::Data;

/// The labels of a scope: name and version, and with `promote_scope_metadata` all that it has.
pub(crate) fn scope_labels(metrics: &m::ScopeMetrics, options: &Options) -> Pairs {
    let (mut pairs, scope) = (Pairs::new(), metrics.scope.clone().unwrap_or_default());
    if options.promote_scope_metadata {
        for m::KeyValue { key, value } in scope.attributes {
            let prefixed = m::KeyValue { key: format!("otel_scope_{key}"), value };
            pairs.extend(labels([&prefixed], options).unwrap_or_default());
        }
        pairs.insert("otel_scope_schema_url".to_owned(), metrics.schema_url.clone());
    }
    pairs.insert("otel_scope_name".to_owned(), scope.name);
    pairs.insert("otel_scope_version".to_owned(), scope.version);
    pairs
}

/// The metrics of a resource of which several scopes have points with the same attributes.
pub(crate) fn colliding<'a>(scopes: &'a [m::ScopeMetrics], options: &Options) -> BTreeSet<&'a str> {
    let all = || {
        scopes.iter().flat_map(|of| {
            let scope = of.scope.as_ref().map(|scope| (&scope.name, &scope.version));
            of.metrics.iter().map(move |metric| (scope, metric.name.as_str(), metric))
        })
    };
    // Most names are of one scope, and their points need not be looked at.
    let mut owners = HashMap::new();
    let shared = all().filter(|(scope, name, _)| owners.entry(*name).or_insert(*scope) != scope);
    let shared: BTreeSet<&str> = shared.map(|(_, name, _)| name).collect();

    let (mut owners, mut found) = (HashMap::new(), BTreeSet::new());
    for (scope, name, metric) in all().filter(|(_, name, _)| shared.contains(name)) {
        for pairs in attributes(metric).into_iter().filter_map(|of| labels(of, options).ok()) {
            if *owners.entry((name, pairs)).or_insert(scope) != scope {
                found.insert(name);
            }
        }
    }
    found
}

/// Those of each point.
fn attributes(metric: &m::Metric) -> Vec<&Vec<m::KeyValue>> {
    match &metric.data {
        None => Vec::new(),
        Some(Data::Gauge(d)) => d.data_points.iter().map(|p| &p.attributes).collect(),
        Some(Data::Sum(d)) => d.data_points.iter().map(|p| &p.attributes).collect(),
        Some(Data::Histogram(d)) => d.data_points.iter().map(|p| &p.attributes).collect(),
        Some(Data::ExponentialHistogram(d)) => {
            d.data_points.iter().map(|p| &p.attributes).collect()
        }
        Some(Data::Summary(d)) => d.data_points.iter().map(|p| &p.attributes).collect(),
    }
}
