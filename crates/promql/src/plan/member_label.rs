//! Follows a label that identifies members, such as the cluster label, through the operators of a
//! plan.

use super::{Flow, Node, Op, VectorBinary};
use crate::ast::{AggregateOp, BinaryOp, Cardinality};
use crate::source::SourceLabel;

/// The properties of a subexpression with respect to one member label.
#[derive(Clone, Copy, Default)]
pub(super) struct LabelUse {
    /// Whether series with different values of the label are never combined, and all series keep
    /// their value.
    pub(super) separates: bool,
    /// If a constant value of the label cannot affect the evaluation, whether the output series
    /// have the label. Otherwise `None`.
    pub(super) in_output: Option<bool>,
}

impl LabelUse {
    /// Returns the use of `label` by `node`. `input` returns the use by an input of the node.
    /// The caller must check the scalar arguments.
    pub(super) fn of(node: &Node, label: &SourceLabel, input: impl Fn(&Node) -> Self) -> Self {
        let name = label.name();
        let own = match node.flow() {
            Flow::Stored => Self { separates: true, in_output: Some(true) },
            Flow::PerSeries(arg) => input(arg),
            Flow::Buckets(_) if name == "le" => Self::default(),
            Flow::Buckets(arg) => input(arg),
            Flow::Groups(a) => {
                let (arg, is_key) = (input(&a.arg), a.key_names().contains(name));
                let in_output = arg.in_output.map(|has| has && (is_key || a.op.selects_series()));
                Self { separates: arg.separates && is_key, in_output }
            }
            Flow::Join(b) => Self::of_join(b, name, input(&b.lhs), input(&b.rhs)),
            Flow::Sorted(arg) => Self { separates: false, ..input(arg) },
            Flow::Whole => Self { separates: false, in_output: Some(false) },
        };
        let is_set = sets(node, name);
        let is_inert = !is_set && !reads(node, label);
        Self { separates: own.separates && !is_set, in_output: own.in_output.filter(|_| is_inert) }
    }

    fn of_join(b: &VectorBinary, name: &str, lhs: Self, rhs: Self) -> Self {
        let is_key = b.key_names().contains(name);
        let in_output = lhs.in_output.zip(rhs.in_output).and_then(|(left, right)| {
            let needs_equal_sides = is_key || b.op == BinaryOp::Or;
            if needs_equal_sides && left != right || b.is_filled() && !is_key {
                return None;
            }
            let is_included = b.matching.include.iter().any(|included| included == name);
            Some(match b.matching.card {
                Cardinality::OneToOne => left && is_key,
                Cardinality::ManyToMany => left,
                Cardinality::ManyToOne if is_included => right,
                Cardinality::ManyToOne => left,
                Cardinality::OneToMany if is_included => left,
                Cardinality::OneToMany => right,
            })
        });
        Self { separates: lhs.separates && rhs.separates && is_key, in_output }
    }
}

/// Returns whether the node's own operator can set the label `name`.
fn sets(node: &Node, name: &str) -> bool {
    match &node.op {
        Op::LabelReplace(call) => call.dst == name,
        Op::LabelJoin(call) => call.dst == name,
        Op::HistogramQuantiles(_, dst, _) => dst == name,
        Op::Aggregate(a) => a.value_label() == Some(name),
        Op::Absent(_, labels) | Op::AbsentOverTime(_, labels) => !labels.get(name).is_empty(),
        _ => false,
    }
}

/// Returns whether the node's own operator can depend on the value of `label`.
fn reads(node: &Node, label: &SourceLabel) -> bool {
    match &node.op {
        Op::LabelReplace(call) => call.src == label.name(),
        Op::LabelJoin(call) => call.src.iter().any(|src| src == label.name()),
        // These operators compare or hash whole label sets.
        Op::SortByLabel { .. } => true,
        Op::Aggregate(a) => a.op == AggregateOp::LimitRatio,
        // A matcher on the renamed label would hide the series that store the label.
        _ => node.matchers().is_some_and(|(_, matchers)| {
            matchers.iter().any(|matcher| label.moved() == Some(matcher.name()))
        }),
    }
}
