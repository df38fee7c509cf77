//! Conversion of instrumentation scopes to labels.
//!
//! Scope labels are added if `promote_scope_metadata` is enabled, or if data points from different
//! scopes would otherwise map to the same series. Prometheus instead keeps only the first of the
//! colliding data points.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use crate::Options;
use crate::attributes::{LabelMap, labels};
use crate::message::messages as m;
use crate::message::messages::metric::Data;

/// Returns the labels for a scope's name and version. With `promote_scope_metadata`, also includes
/// its schema URL and attributes.
pub(crate) fn scope_labels(metrics: &m::ScopeMetrics, options: &Options) -> LabelMap {
    let (mut pairs, scope) = (LabelMap::new(), metrics.scope.clone().unwrap_or_default());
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

/// Returns the names of the metrics that have data points with equal attributes in more than one
/// scope.
pub(crate) fn colliding<'a>(scopes: &'a [m::ScopeMetrics], options: &Options) -> BTreeSet<&'a str> {
    // Scopes with the same name and version have the same ID.
    let mut ids = HashMap::new();
    let id = |(position, of): (usize, &'a m::ScopeMetrics)| {
        *ids.entry(of.scope.as_ref().map(|scope| (&scope.name, &scope.version))).or_insert(position)
    };
    let ids: Vec<usize> = scopes.iter().enumerate().map(id).collect();
    let all = || {
        scopes.iter().zip(&ids).flat_map(|(of, scope)| {
            of.metrics.iter().map(move |metric| (*scope, metric.name.as_str(), metric))
        })
    };
    // Most metric names occur in only one scope, so their data points need not be compared.
    let mut owners = HashMap::new();
    let shared = all().filter(|(scope, name, _)| owners.entry(*name).or_insert(*scope) != scope);
    let shared: BTreeSet<&str> = shared.map(|(_, name, _)| name).collect();

    // Series are identified by a hash, because copies of their labels would need much memory.
    let (hasher, mut owners, mut collisions) =
        (RandomState::new(), HashMap::new(), BTreeSet::new());
    for (scope, name, metric) in all().filter(|(_, name, _)| shared.contains(name)) {
        let (name_hash, mut collides) = (hasher.hash_one(name), false);
        for pairs in attributes(metric).into_iter().filter_map(|of| labels(of, options).ok()) {
            collides |=
                *owners.entry(hasher.hash_one((name_hash, pairs))).or_insert(scope) != scope;
        }
        collisions.extend(collides.then_some(name));
    }
    collisions
}

/// Returns the attributes of each data point of a metric.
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
