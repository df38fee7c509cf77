//! How each operator combines series. All decisions about dividing a query by its series use this
//! classification: by cluster or tenant (`division`), and by hash range (`shardable`).

use varve_model::is_metadata_label;

use super::{Aggregation, Node, Op, VectorBinary};

/// The way in which a node derives its output series. Scalar arguments are not described.
#[derive(Clone, Copy)]
pub(crate) enum Flow<'a> {
    /// Each output series comes from one stored series.
    Stored,
    /// Each output series comes from one series of the input.
    PerSeries(&'a Node),
    /// Each output series comes from the input series that differ only in the label `le`.
    Buckets(&'a Node),
    /// Each output series comes from the input series of one group.
    Groups(&'a Aggregation),
    /// Each output series comes from the series of both operands that match each other.
    Join(&'a VectorBinary),
    /// The output consists of the series of the input, in an order that depends on all of them.
    Sorted(&'a Node),
    /// The output depends on all input series at once, or on none.
    Whole,
}

/// The labels that make up the key of a group or a join: the listed labels, or all others except
/// for metadata labels.
#[derive(Clone, Copy)]
pub(crate) struct KeyNames<'a> {
    pub(crate) listed: &'a [String],
    pub(crate) keeps_listed: bool,
}

impl KeyNames<'_> {
    pub(crate) fn contains(&self, name: &str) -> bool {
        let is_listed = self.listed.iter().any(|listed| listed == name);
        if self.keeps_listed { is_listed } else { !is_listed && !is_metadata_label(name) }
    }
}

impl Aggregation {
    /// Returns the labels that identify a group.
    pub(crate) fn key_names(&self) -> KeyNames<'_> {
        KeyNames { listed: &self.grouping, keeps_listed: !self.without }
    }
}

impl VectorBinary {
    /// Returns the labels that series are matched on.
    pub(crate) fn key_names(&self) -> KeyNames<'_> {
        KeyNames { listed: &self.matching.labels, keeps_listed: self.matching.on }
    }

    /// Returns whether a missing operand is replaced by a constant.
    pub(crate) fn is_filled(&self) -> bool {
        self.matching.fill_left.is_some() || self.matching.fill_right.is_some()
    }
}

impl Node {
    pub(crate) fn flow(&self) -> Flow<'_> {
        match &self.op {
            Op::Select(_) | Op::Timestamp(_) | Op::StartTimestamp(_) => Flow::Stored,
            Op::Range(call) => call.source.subquery().map_or(Flow::Stored, Flow::PerSeries),
            Op::Map(_, arg)
            | Op::Negate(arg)
            | Op::Plus(arg)
            | Op::HistogramMap(_, arg)
            | Op::TimestampOf(arg)
            | Op::Date(_, Some(arg))
            | Op::Clamp(arg, ..)
            | Op::Round(arg, _)
            | Op::Invariant(arg) => Flow::PerSeries(arg),
            Op::LabelReplace(call) => Flow::PerSeries(&call.arg),
            Op::LabelJoin(call) => Flow::PerSeries(&call.arg),
            Op::VectorScalar(b) => Flow::PerSeries(&b.vector),
            Op::HistogramQuantile(_, arg)
            | Op::HistogramQuantiles(arg, ..)
            | Op::HistogramFraction(_, _, arg) => Flow::Buckets(arg),
            Op::Aggregate(a) => Flow::Groups(a),
            Op::VectorBinary(b) => Flow::Join(b),
            Op::Sort { arg, .. } | Op::SortByLabel { arg, .. } => Flow::Sorted(arg),
            Op::Number(_)
            | Op::String(_)
            | Op::Time
            | Op::ScalarOf(_)
            | Op::ScalarBinary(..)
            | Op::ScalarNegate(_)
            | Op::MinOf(..)
            | Op::MaxOf(..)
            | Op::VectorOf(_)
            | Op::Date(_, None)
            | Op::Absent(..)
            | Op::AbsentOverTime(..)
            | Op::Info(_)
            | Op::Unused(_)
            | Op::Matrix(_)
            | Op::Empty
            | Op::Fail(_) => Flow::Whole,
        }
    }
}
