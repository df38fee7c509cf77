//! Detects series that have equal labels after an operator, but are in different shards.
//!
//! PromQL merges such series or fails, so the shards alone would produce a wrong result. For
//! example, `rate({__name__=~"a|b"}[5m])` drops the only label in which two series may differ.
//!
//! Usually all series have lost the same labels and values, such as one metric name. Their stored
//! labels can then be restored from their current labels, so the current labels are distinct, and a
//! shard only describes that change. If the changes differ, shards also return a hash of each label
//! set. Hashes are always needed if histograms are converted to classic series, because a converted
//! series can equal a stored series of another shard.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_model::{Error, Labels};

use crate::codec::Codec;
use crate::eval::attempt::Restart;
use crate::eval::context::{Context, MemoryGuard};
use crate::eval::row::Row;
use crate::eval::stream::DUPLICATE_LABELS;
use crate::plan::NodeId;

/// The name and the stored value of each label that differs from the stored series.
type Change = Vec<(String, String)>;

/// A summary of the label sets that one plan node produced.
#[derive(Default, Serialize, Deserialize)]
struct Summary {
    /// The first two distinct changes.
    changes: Vec<Change>,
    hashes: Vec<u64>,
    /// Whether `hashes` lacks some of the label sets.
    is_partial: bool,
}

/// The label sets that the plan nodes produced in one or more shards.
#[derive(Default)]
pub(super) struct LabelCheck {
    nodes: BTreeMap<NodeId, Summary>,
    guard: Option<MemoryGuard>,
}

impl Summary {
    fn is_uniform(&self) -> bool {
        self.changes.len() < 2
    }
}

impl LabelCheck {
    /// Records rows that a plan node produced in a shard. Hashes may be omitted unless `with_hashes` is set.
    pub(super) fn record(
        &mut self,
        ctx: &Context<'_>,
        node_id: NodeId,
        rows: &[Row],
        with_hashes: bool,
    ) -> Result<(), Error> {
        let summary = self.nodes.entry(node_id).or_default();
        let mut change = Vec::new();
        let mut rows = rows;
        if !with_hashes && !ctx.converts_histograms && rows.len() > 1 && have_one_change(rows) {
            (rows, summary.is_partial) = (&rows[..1], true);
        }
        for row in rows {
            ctx.check()?;
            summary.hashes.push(row.labels.hash64());
            if summary.is_uniform() {
                find_change(row.origin(), &row.labels, &mut change);
                let is_known = |known: &Change| {
                    known.iter().map(|(name, value)| (&**name, &**value)).eq(change.iter().copied())
                };
                if !summary.changes.iter().any(is_known) {
                    let owned = change.iter().map(|&(name, value)| (name.into(), value.into()));
                    summary.changes.push(owned.collect());
                }
            }
        }
        self.reserve(ctx, rows.len())
    }

    /// Encodes the summaries of a shard. Hashes are omitted for uniform changes, unless
    /// `with_hashes` is set.
    pub(super) fn encode(self, with_hashes: bool, out: &mut Vec<u8>) {
        let mut nodes: Vec<(NodeId, Summary)> = self.nodes.into_iter().collect();
        for (_, summary) in &mut nodes {
            if summary.is_uniform() && !with_hashes {
                summary.is_partial = !summary.hashes.is_empty();
                summary.hashes.clear();
            }
            summary.hashes.sort_unstable();
            summary.hashes.dedup();
        }
        nodes.encode(out);
    }

    /// Adds the encoded summaries of a shard.
    pub(super) fn merge(&mut self, ctx: &Context<'_>, input: &mut &[u8]) -> Result<(), Error> {
        for (node_id, other) in Vec::<(NodeId, Summary)>::decode(input)? {
            self.reserve(ctx, other.hashes.len())?;
            let summary = self.nodes.entry(node_id).or_default();
            summary.hashes.extend(other.hashes);
            summary.is_partial |= other.is_partial;
            for change in other.changes {
                if summary.is_uniform() && !summary.changes.contains(&change) {
                    summary.changes.push(change);
                }
            }
        }
        Ok(())
    }

    /// Restarts the query unless the label sets of all merged shards are known to be distinct.
    /// `has_one_step` is true if all series have their samples at the same step.
    pub(super) fn verify(self, ctx: &Context<'_>, has_one_step: bool) -> Result<(), Error> {
        let may_collide = |summary: &Summary| ctx.converts_histograms || !summary.is_uniform();
        for mut summary in self.nodes.into_values().filter(may_collide) {
            ctx.check()?;
            summary.hashes.sort_unstable();
            if summary.hashes.windows(2).any(|pair| pair[0] == pair[1]) {
                let error = has_one_step.then(|| Error::execution(DUPLICATE_LABELS));
                return Err(ctx.restart(Restart::Unsharded(error)));
            }
            if summary.is_partial {
                return Err(ctx.restart(Restart::WithLabelHashes));
            }
        }
        Ok(())
    }

    fn reserve(&mut self, ctx: &Context<'_>, hashes: usize) -> Result<(), Error> {
        let more = ctx.reserve(hashes * size_of::<u64>(), 0)?;
        match &mut self.guard {
            Some(guard) => guard.merge(more),
            None => self.guard = Some(more),
        }
        Ok(())
    }
}

/// Returns whether the ranks show that all rows differ from their stored series in the same way.
fn have_one_change(rows: &[Row]) -> bool {
    rows.iter().all(|row| {
        row.labels.rank().is_some_and(|set| {
            (set.has_name || set.all.ranked.has_one_metric()) && set.is_like(&rows[0].labels)
        })
    })
}

/// Sets `change` to the names and stored values of the labels that differ between the two sets. The
/// stored value of an added label is empty.
fn find_change<'a>(stored: &'a Labels, current: &'a Labels, change: &mut Vec<(&'a str, &'a str)>) {
    change.clear();
    let mut current = current.iter().peekable();
    for (name, value) in stored {
        while let Some((added, _)) = current.next_if(|(other, _)| *other < name) {
            change.push((added, ""));
        }
        if current.next_if(|(other, _)| *other == name) != Some((name, value)) {
            change.push((name, value));
        }
    }
    change.extend(current.map(|(added, _)| (added, "")));
}
