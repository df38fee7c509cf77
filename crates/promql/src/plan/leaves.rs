//! The selectors of a plan, which read from storage. They are the leaves of the plan tree.

use varve_model::TimeRange;

use super::{Grid, Input, Node, NodeId, Plan, RangeSource};
use crate::classic;
use crate::engine::EngineOptions;
use crate::source::Selection;

/// A selector in a plan.
#[derive(Debug)]
pub(crate) struct Leaf {
    pub(crate) node_id: NodeId,
    pub(crate) selection: Selection,
    pub(crate) usage: SampleUsage,
}

/// A description of which samples a selector uses from each series.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum SampleUsage {
    /// An instant selector uses one sample per step. The value is the number of steps.
    PerStep(usize),
    /// A range selector uses all samples in its ranges. The value is the fraction of the fetched
    /// time range that these ranges cover.
    Windows(f64),
}

impl Plan {
    /// Returns all selectors of the plan, except the selectors that `info` creates during
    /// evaluation.
    pub(crate) fn leaves(&self) -> Vec<Leaf> {
        self.root.leaves()
    }

    /// Returns one leaf for each read from storage. A selector that converts histograms has two.
    pub(crate) fn reads(&self, options: &EngineOptions) -> Vec<Leaf> {
        let reads = |Leaf { node_id, selection, usage }| {
            classic::selections(options, selection).into_iter().map(move |selection| Leaf {
                node_id,
                selection,
                usage,
            })
        };
        self.leaves().into_iter().flat_map(reads).collect()
    }
}

impl Node {
    /// Returns the selectors of this node and of its inputs.
    pub(crate) fn leaves(&self) -> Vec<Leaf> {
        let mut leaves = Vec::new();
        find(Input::Node(self), self.grid, &mut leaves);
        leaves
    }
}

fn find(input: Input<'_>, grid: Grid, leaves: &mut Vec<Leaf>) {
    match input {
        Input::Node(node) => {
            if let Some(s) = node.selector().filter(|_| node.grid.steps > 0) {
                let (node_id, selection) = (node.id, s.selection(&node.grid));
                leaves.push(Leaf {
                    node_id,
                    selection,
                    usage: SampleUsage::PerStep(node.grid.steps),
                });
            }
            node.inputs().into_iter().for_each(|input| find(input, node.grid, leaves));
        }
        Input::Range(source) => {
            if let Some(node) = source.subquery() {
                find(Input::Node(node), node.grid, leaves);
            } else if let Some(selection) = source.selection(&grid).filter(|_| grid.steps > 0) {
                let usage = SampleUsage::Windows(covered(source, &grid, selection.range));
                leaves.push(Leaf { node_id: source.id, selection, usage });
            }
        }
    }
}

/// Returns the fraction of the fetched time range `range` that the selector's ranges cover. The
/// fraction is less than 1 if there are gaps between the ranges of consecutive steps.
fn covered(source: &RangeSource, grid: &Grid, range: TimeRange) -> f64 {
    let (before, after) = source.margins();
    let window = source.range.saturating_add(before).saturating_add(after) as f64;
    let steps = if source.lookup.at.is_some() { 0 } else { grid.steps - 1 };
    let all = range.end.saturating_sub(range.start) as f64;
    (window + steps as f64 * window.min(grid.step as f64)) / all.max(1.0)
}
