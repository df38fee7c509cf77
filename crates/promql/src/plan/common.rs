//! Detection of common subexpressions, such as `a` in `a / (a + b)`.
//!
//! Two vector expressions are identical if they have the same text and evaluation times, and their
//! selectors read the same data. The text alone is not enough, for two reasons. The text of a
//! selector does not include its `smoothed` modifier, and an enclosing function may let a selector
//! omit histogram buckets.

use std::collections::{HashMap, HashSet};
use std::mem::Discriminant;

use super::{Input, Lookup, Node, NodeId, Op, Plan, RangeFrom, ScopeId};
use crate::ast::{RangeModifier, Span, ValueType};

/// The index of a common subexpression.
pub(crate) type CommonId = usize;

/// One occurrence of a common subexpression.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Occurrence {
    pub(crate) node_id: NodeId,
    pub(crate) id: CommonId,
    /// The occurrences of other common subexpressions nested in this occurrence. The list is empty
    /// except for the first occurrence, because later occurrences are not evaluated.
    pub(crate) nested: Vec<Occurrence>,
}

/// The common subexpressions of a plan.
#[derive(Debug, Default)]
pub(crate) struct CommonSubexprs {
    /// The outermost occurrences, in query order.
    pub(crate) all: Vec<Occurrence>,
    /// The number of occurrences of each subexpression.
    pub(crate) sizes: Vec<usize>,
}

impl CommonSubexprs {
    /// Returns the plan nodes that repeat an earlier occurrence of the same subexpression.
    pub(crate) fn repeated(&self) -> HashSet<NodeId> {
        let (mut repeated, mut seen) = (HashSet::new(), vec![false; self.sizes.len()]);
        let mut next: Vec<&Occurrence> = self.all.iter().rev().collect();
        while let Some(common) = next.pop() {
            next.extend(common.nested.iter().rev());
            if std::mem::replace(&mut seen[common.id], true) {
                repeated.insert(common.node_id);
            }
        }
        repeated
    }
}

impl Plan {
    /// Finds the common subexpressions of the plan. `query` is the query text.
    pub(crate) fn common_subexprs(&self, query: &str) -> CommonSubexprs {
        let mut finder = SubexprFinder { query, seen: HashMap::new(), sizes: Vec::new() };
        let mut all = finder.node(&self.root);
        let mut kinds = vec![None; finder.sizes.len()];
        let mut sizes = Vec::new();
        for (kind, size) in kinds.iter_mut().zip(&finder.sizes) {
            if *size > 1 {
                *kind = Some(sizes.len());
                sizes.push(*size);
            }
        }
        retain_repeated(&mut all, &kinds);
        CommonSubexprs { all, sizes }
    }
}

/// Removes the subexpressions that occur only once, but keeps the repeated ones nested in them.
fn retain_repeated(common_subexprs: &mut Vec<Occurrence>, kinds: &[Option<CommonId>]) {
    for mut common in std::mem::take(common_subexprs) {
        retain_repeated(&mut common.nested, kinds);
        match kinds[common.id] {
            Some(id) => common_subexprs.push(Occurrence { id, ..common }),
            None => common_subexprs.append(&mut common.nested),
        }
    }
}

/// The properties that identical subexpressions share, apart from the data that they read.
#[derive(PartialEq, Eq, Hash)]
struct Key<'a> {
    text: &'a str,
    scope: ScopeId,
    /// The kind of operator, which distinguishes a node from a wrapper node that has the same text.
    op: Discriminant<Op>,
}

/// The properties that determine which data a selector reads from its matching series.
#[derive(PartialEq, Eq)]
struct Read {
    lookup: Lookup,
    range: i64,
    extended: Option<RangeModifier>,
    stats_only: bool,
}

/// A traversal that finds common subexpressions in query order.
struct SubexprFinder<'a> {
    query: &'a str,
    /// The first occurrence of each distinct subexpression.
    seen: HashMap<Key<'a>, Vec<(&'a Node, CommonId)>>,
    /// The number of occurrences found for each distinct subexpression.
    sizes: Vec<usize>,
}

impl<'a> SubexprFinder<'a> {
    fn input(&mut self, input: Input<'a>) -> Vec<Occurrence> {
        match input {
            Input::Node(node) => self.node(node),
            Input::Range(source) => {
                source.subquery().map(|node| self.node(node)).unwrap_or_default()
            }
        }
    }

    /// Returns the occurrences to record for `node`. A vector node yields one occurrence, even if
    /// it is not repeated; `retain_repeated` removes those later. Other nodes cannot be shared and
    /// yield the occurrences within their inputs.
    fn node(&mut self, node: &'a Node) -> Vec<Occurrence> {
        let (Span { start, end }, query) = (node.span, self.query);
        let text = query.get(start as usize..end as usize);
        let text = text.filter(|_| node.value_type == ValueType::Vector);
        let op = std::mem::discriminant(&node.op);
        let key = text.map(|text| Key { text, scope: node.scope, op });
        let mut similar = key.as_ref().and_then(|key| self.seen.get(key)).into_iter().flatten();
        if let Some((_, id)) = similar.find(|(first, _)| have_same_reads(first, node)) {
            self.sizes[*id] += 1;
            return vec![Occurrence { node_id: node.id, id: *id, nested: Vec::new() }];
        }
        let nested = node.inputs().into_iter().flat_map(|input| self.input(input)).collect();
        let Some(key) = key else { return nested };
        let id = self.sizes.len();
        self.seen.entry(key).or_default().push((node, id));
        self.sizes.push(1);
        vec![Occurrence { node_id: node.id, id, nested }]
    }
}

/// Returns whether the selectors of two subexpressions read the same data.
fn have_same_reads(a: &Node, b: &Node) -> bool {
    let (mut of_a, mut of_b) = (Vec::new(), Vec::new());
    reads(Input::Node(a), &mut of_a);
    reads(Input::Node(b), &mut of_b);
    of_a == of_b
}

/// Appends a `Read` to `all` for each selector in a subexpression.
fn reads(input: Input<'_>, all: &mut Vec<Read>) {
    match input {
        Input::Node(node) => {
            all.extend(node.selector().map(|s| Read {
                lookup: s.lookup,
                range: 0,
                extended: s.smoothed.then_some(RangeModifier::Smoothed),
                stats_only: s.stats_only,
            }));
            node.inputs().into_iter().for_each(|input| reads(input, all));
        }
        Input::Range(source) => match source.from {
            RangeFrom::Series { stats_only, .. } => all.push(Read {
                lookup: source.lookup,
                range: source.range,
                extended: source.extended,
                stats_only,
            }),
            RangeFrom::Subquery(ref node) => reads(Input::Node(node), all),
        },
    }
}
