//! A part of a divided query: a subexpression that one member evaluates over its stored series.
//!
//! A part is an ordinary [`Query`](crate::engine::Query) with the text of the whole query, so its
//! annotations have the right positions. It can be cached, split by day and sharded like any other
//! query (docs/design/federation.md).

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::{Error, ErrorKind, Labels, MatchOp, Matcher};

use crate::ast::{Expr, Span};
use crate::plan::Enclosing;
use crate::source::{SeriesSource, SourceLabel, Union, WithoutLabels};
use crate::value::{QueryValue, Value};

/// The label of an operand's series whose metric name is dropped at the end of the whole query.
pub(crate) const DROP_NAME_LABEL: &str = "__drop_name__";
/// The label of the series that count the terms of an average; see [`Part::divides_average`].
pub(crate) const COUNT_LABEL: &str = "__count__";

/// The subexpression that a query evaluates instead of its whole text.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Part {
    /// Position of the subexpression in the query. The subexpression is an instant vector.
    pub span: Span,
    /// Whether the subexpression is an `avg` that the coordinator finishes. The result then has the sum
    /// of each group, and its count in a series with the label `__count__`. Both come from one read.
    pub divides_average: bool,
    /// The labels that every stored series gets before matchers and operators see it.
    pub labels: Vec<SourceLabel>,
    /// Whether other members evaluate the same subexpression. A join must then fail for duplicates
    /// on its "one" side even at steps where its other side is empty, because that side may have
    /// series in another member.
    pub is_shared: bool,
    /// Whether to return only the estimated costs of the selectors, without reading samples.
    pub estimates_only: bool,
    /// Whether the result is the input of further operators. Its series are then not merged, and
    /// have [`DROP_NAME_LABEL`] instead of losing their metric name.
    pub(crate) is_operand: bool,
    /// For each of `labels`, whether the result has that label. If this field is set, the labels are
    /// added only to the result, so that the stored label sets stay integers.
    pub(crate) result_labels: Option<Vec<bool>>,
    /// A label that no selected series may have; see [`Guests`](crate::source::Guests).
    pub(crate) rejected_label: Option<String>,
    pub(crate) enclosing: Enclosing,
    #[serde(skip)]
    pub(crate) syntax: SyntaxTree,
}

/// The parsed subexpression of a part that has not left its process. The member does not need to
/// parse the query again.
#[derive(Clone, Default)]
pub(crate) struct SyntaxTree(pub(crate) Option<Arc<Expr>>);

/// Omits the tree, because the results cache identifies a query by its debug output.
impl fmt::Debug for SyntaxTree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

/// Returns the subexpression of `query` at `span`.
///
/// # Errors
/// Fails if there is no expression at `span`.
pub(crate) fn extract(query: &Expr, span: Span) -> Result<Arc<Expr>, Error> {
    let missing = || {
        let text =
            format!("the query has no subexpression at bytes {} to {}", span.start, span.end);
        Error::new(ErrorKind::NotFound, text)
    };
    Ok(Arc::new(query.at(span).ok_or_else(missing)?.clone()))
}

/// Returns the labels of the series that counts the terms of the sum with `labels`.
pub(crate) fn count_labels(labels: &Labels) -> Labels {
    labels.builder().set(COUNT_LABEL, "1").build()
}

/// Returns the sum of `count` values with the given average. A sum of integers gets no rounding error.
fn sum_of(average: f64, count: f64) -> f64 {
    let sum = average * count;
    if (sum.round() / count).to_bits() == average.to_bits() { sum.round() } else { sum }
}

/// Converts the float result of an `avg` to a result for [`Part::divides_average`]. `counts` is the
/// result of the corresponding `count`, and may come from another read, because it only weights the
/// averages. Returns `None` if the two results have different series or steps.
pub fn weight_averages(averages: QueryValue, counts: QueryValue) -> Option<QueryValue> {
    match (averages, counts) {
        (QueryValue::Vector(mut all), QueryValue::Vector(mut counts))
            if all.len() == counts.len() =>
        {
            all.sort_by(|a, b| a.labels.cmp(&b.labels));
            counts.sort_by(|a, b| a.labels.cmp(&b.labels));
            for (one, count) in all.iter_mut().zip(&mut counts) {
                match (&mut one.value, &count.value) {
                    (Value::Float(value), Value::Float(weight)) if one.labels == count.labels => {
                        *value = sum_of(*value, *weight);
                    }
                    _ => return None,
                }
                count.labels = count_labels(&count.labels);
            }
            all.extend(counts);
            Some(QueryValue::Vector(all))
        }
        (QueryValue::Matrix(mut all), QueryValue::Matrix(mut counts))
            if all.len() == counts.len() =>
        {
            all.sort_by(|a, b| a.labels.cmp(&b.labels));
            counts.sort_by(|a, b| a.labels.cmp(&b.labels));
            for (one, count) in all.iter_mut().zip(&mut counts) {
                if (&one.labels, &one.floats.times) != (&count.labels, &count.floats.times) {
                    return None;
                }
                one.floats
                    .values
                    .iter_mut()
                    .zip(&count.floats.values)
                    .for_each(|(value, weight)| *value = sum_of(*value, *weight));
                count.labels = count_labels(&count.labels);
            }
            all.extend(counts);
            Some(QueryValue::Matrix(all))
        }
        _ => None,
    }
}

impl Part {
    /// Applies the matchers on the part's labels, and returns the remaining matchers. If a label
    /// fails its matchers, the result matches no series.
    pub(crate) fn remaining_matchers(&self, matchers: &[Matcher]) -> Arc<[Matcher]> {
        let is_applied = |m: &&Matcher| self.labels.iter().any(|label| label.name() == m.name());
        let failed = self.labels.iter().find(|label| !label.can_match(matchers));
        let contradiction = failed.into_iter().flat_map(|label| {
            [MatchOp::Equal, MatchOp::NotEqual].map(|op| Matcher::new(op, label.name(), ""))
        });
        matchers.iter().filter(|m| !is_applied(m)).cloned().chain(contradiction.flatten()).collect()
    }

    /// Returns the series that the part is evaluated over.
    pub(crate) fn source(&self, stored: Arc<dyn SeriesSource>) -> Arc<dyn SeriesSource> {
        let without = |source, names: Arc<[String]>| -> Arc<dyn SeriesSource> {
            if names.is_empty() { source } else { Arc::new(WithoutLabels { source, names }) }
        };
        if self.result_labels.is_some() {
            // A stored value of a label would have to be renamed.
            return without(stored, self.labels.iter().map(|l| l.name().to_owned()).collect());
        }
        let source = without(stored, self.rejected_label.iter().cloned().collect());
        let add = |source, label: &SourceLabel| -> Arc<dyn SeriesSource> {
            Arc::new(Union::new(vec![(label.clone(), source)]))
        };
        self.labels.iter().fold(source, add)
    }

    /// Adds the labels that were not added to the stored series. A sorted matrix stays sorted.
    pub(crate) fn add_result_labels(&self, value: &mut QueryValue) {
        let labels = self.labels.iter().zip(self.result_labels.iter().flatten());
        let labels: Vec<_> = labels.filter_map(|(label, has)| has.then_some(label)).collect();
        let add = |set: &mut Labels| labels.iter().for_each(|label| *set = label.add(set));
        match value {
            _ if labels.is_empty() => {}
            QueryValue::Vector(samples) => samples.iter_mut().for_each(|one| add(&mut one.labels)),
            QueryValue::Matrix(series) => {
                let was_sorted = series.is_sorted_by_key(|one| &one.labels);
                series.iter_mut().for_each(|one| add(&mut one.labels));
                if was_sorted {
                    series.sort_by(|a, b| a.labels.cmp(&b.labels));
                }
            }
            QueryValue::Scalar { .. } | QueryValue::String { .. } => {}
        }
    }
}
