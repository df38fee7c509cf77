//! The members of a divided query. A member is one tenant in one cluster, and evaluates parts of
//! the query over its own series.

use std::sync::Arc;

use futures::stream::BoxStream;
use varve_model::{Error, Matcher};

use super::{SeriesSource, SourceLabel};
use crate::engine::Query;
use crate::value::QueryOutput;

/// A subset of the series of a source that can be evaluated where it is stored.
#[derive(Clone)]
pub struct Member {
    /// The labels that are added to all series of the member. All members of a source have the same
    /// label names in the same order, and differ in at least one value.
    pub labels: Vec<SourceLabel>,
    /// The evaluator for the member's series.
    pub delegate: Arc<dyn Delegate>,
    /// The series that the member stores for other members, if it can have such series.
    pub guests: Option<Guests>,
}

/// Stored series that keep their own value of a member label, such as the results of rules over
/// several clusters. A selector that can match such series is not delegated.
#[derive(Clone)]
pub struct Guests {
    /// The name of the label. Series without this label are never guests.
    pub label: String,
    /// The guest series, with their stored labels.
    pub series: Arc<dyn SeriesSource>,
}

/// The results of several parts, in the order of the parts. The stream may end after an error.
pub type PartOutputs = BoxStream<'static, Result<QueryOutput, Error>>;

/// An evaluator for the series of one member.
pub trait Delegate: Send + Sync {
    /// Evaluates queries that each have a [`Part`](crate::part::Part), with the same results as
    /// [`Engine::run`](crate::engine::Engine::run) over the member's stored series.
    ///
    /// Remote work must start immediately and continue while the stream is not polled, because the
    /// polling thread also evaluates other members. Dropping the stream must cancel the work.
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs;
}

impl Member {
    /// Returns whether the member's labels satisfy the matchers on their names.
    pub(crate) fn can_match(&self, matchers: &[Matcher]) -> bool {
        self.labels.iter().all(|label| label.can_match(matchers))
    }
}
