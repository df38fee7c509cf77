//! Builds the queries for the parts of a plan, and sends them to the members.

use futures::stream::{self, BoxStream, StreamExt};
use varve_model::{Error, ErrorKind};

use crate::ast::{AggregateOp, Expr};
use crate::engine::{EngineOptions, Query};
use crate::part::{self, Part, SyntaxTree};
use crate::plan::{Plan, PlannedPart};
use crate::source::Member;
use crate::value::QueryOutput;

/// The properties that the requests of one attempt share. See [`Part`] for the flags.
pub(super) struct Requests<'a> {
    pub(super) options: &'a EngineOptions,
    pub(super) query: &'a Query,
    pub(super) expr: &'a Expr,
    pub(super) plan: &'a Plan,
    pub(super) members: &'a [Member],
    pub(super) is_operand: bool,
    pub(super) rejects_guests: bool,
    pub(super) is_exact: bool,
    pub(super) estimates_only: bool,
}

/// The identity of one request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    /// The index of the part.
    pub(super) part: usize,
    /// The index of the member.
    pub(super) member: usize,
}

/// The output of each request, in the order of arrival.
type Outputs = BoxStream<'static, (Slot, Result<QueryOutput, Error>)>;

impl<'a> Requests<'a> {
    /// Creates requests without any flag.
    pub(super) fn new(
        options: &'a EngineOptions,
        (query, expr, plan): (&'a Query, &'a Expr, &'a Plan),
        members: &'a [Member],
    ) -> Self {
        let (is_operand, rejects_guests, is_exact, estimates_only) = Default::default();
        Self {
            options,
            query,
            expr,
            plan,
            members,
            is_operand,
            rejects_guests,
            is_exact,
            estimates_only,
        }
    }

    /// Sends each member one request with all of its parts.
    pub(super) fn send(&self, parts: &[PlannedPart<'_>]) -> Outputs {
        let mut by_member = vec![(Vec::new(), Vec::new()); self.members.len()];
        for (index, part) in parts.iter().enumerate() {
            let syntax = SyntaxTree(part::extract(self.expr, part.node.span).ok());
            for &member in &part.members {
                let query = self.query_for(part, &self.members[member], syntax.clone());
                by_member[member].0.push(Slot { part: index, member });
                by_member[member].1.push(query);
            }
        }
        let used = self.members.iter().zip(by_member).filter(|(_, (slots, _))| !slots.is_empty());
        let outputs = used.map(|(member, (slots, queries))| {
            // A stream that ends after an error reports that error for its remaining parts.
            let mut last = Error::new(ErrorKind::Internal, "a part of the query has no result");
            let outputs = member.delegate.evaluate(queries).map(Some).chain(stream::repeat(None));
            stream::iter(slots).zip(outputs).map(move |(slot, output)| {
                if let Some(Err(error)) = &output {
                    last.clone_from(error);
                }
                (slot, output.unwrap_or_else(|| Err(last.clone())))
            })
        });
        stream::select_all(outputs).boxed()
    }

    fn query_for(&self, planned: &PlannedPart<'_>, member: &Member, syntax: SyntaxTree) -> Query {
        let (node, query) = (planned.node, self.query);
        let guests = member.guests.as_ref().filter(|_| self.rejects_guests);
        let part = Part {
            span: node.span,
            divides_average: planned.merged_by.is_some_and(|a| a.op == AggregateOp::Avg),
            labels: member.labels.clone(),
            is_shared: planned.members.len() > 1,
            estimates_only: self.estimates_only,
            is_operand: self.is_operand,
            result_labels: planned.result_labels.clone(),
            rejected_label: guests.map(|guests| guests.label.clone()),
            enclosing: self.plan.enclosing(query, self.expr, node),
            syntax,
        };
        Query {
            start_ms: node.grid.start,
            end_ms: node.grid.end,
            step_ms: if node.scope == 0 { query.step_ms } else { node.grid.step },
            // The member may have other defaults.
            lookback_ms: query.lookback_ms.or(Some(self.options.lookback_ms)),
            start_timestamps: Some(self.options.start_timestamps),
            exact_series_count: query.exact_series_count || self.is_exact,
            exact_stats: self.is_exact,
            part: Some(part),
            ..query.clone()
        }
    }
}
