//! Arithmetic, comparison and trim operators between two vectors.
//!
//! Every pair of series with equal matching labels produces one row. The errors match `VectorBinop`
//! in Prometheus' promql/engine.go. Prometheus evaluates step by step, so the error at the earliest
//! step is returned.

use std::sync::Arc;

use varve_model::{Error, LabelMap, Labels, is_metadata_label};

use super::cell::{Note, Outcome, apply, apply_floats, is_plain};
use crate::ast::Cardinality;
use crate::eval::added_labels::AddedLabels;
use crate::eval::attempt::Restart;
use crate::eval::context::Context;
use crate::eval::distinct::are_distinct;
use crate::eval::keys::Keys;
use crate::eval::row::{Cell, Row, absent};
use crate::eval::stream::merge_duplicates;
use crate::plan::{Node, VectorBinary, changes_schema};
use crate::source::{Rank, SeriesLabels};

const NOT_EXPLICIT_ERROR: &str =
    "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)";
const NOT_UNIQUE_ERROR: &str =
    "multiple matches for labels: grouping labels must ensure unique matches";
const INCOMPATIBLE_OPERANDS_ERROR: &str =
    "a join of incompatible sample types cannot be evaluated separately for each cluster or tenant";

/// The indexes of the series on each side that have the same matching labels.
#[derive(Default)]
struct Group {
    many: Vec<usize>,
    one: Vec<usize>,
}

/// A pair of matched series, as row indexes on the "many" and "one" sides of the match. A side is
/// `None` if the value of a `fill` modifier replaces its series.
struct Pair {
    many: Option<usize>,
    one: Option<usize>,
    labels: SeriesLabels,
}

struct VectorJoin<'a> {
    b: &'a VectorBinary,
    many: &'a mut [Row],
    one: &'a [Row],
    /// Whether the "many" side is the right operand.
    swapped: bool,
    /// The fill value for a missing series on the "many" side.
    fill_many: Option<f64>,
    /// The fill value for a missing series on the "one" side.
    fill_one: Option<f64>,
    /// For each step, whether a match is possible. This requires samples in both operands, or in
    /// either operand if there is a fill value.
    active: Vec<bool>,
    /// Whether other members have further series of both operands.
    is_shared: bool,
    /// The earliest error so far, as a tuple of its step, its order among the errors of that step,
    /// and its message.
    failure: Option<(usize, usize, String)>,
    /// For each step, the problem to report as an annotation, and the index of the series that
    /// caused it. If several series cause a problem, the last one is kept.
    notes: Vec<Option<(usize, Note)>>,
    /// Whether metric names are dropped immediately.
    drop_name: bool,
    /// The labels that were copied from the "one" side.
    added: AddedLabels,
}

/// Applies an operator to two vectors and returns the resulting rows. These may take the cells
/// of the operands.
pub(super) fn combine(
    ctx: &Context<'_>,
    node: &Node,
    b: &VectorBinary,
    lhs: &mut [Row],
    rhs: &mut [Row],
) -> Result<Vec<Row>, Error> {
    let steps = node.grid.steps;
    let swapped = b.matching.card == Cardinality::OneToMany;
    let (many, one) = if swapped { (rhs, lhs) } else { (lhs, rhs) };
    let (left, right) = (b.matching.fill_left, b.matching.fill_right);
    let (fill_many, fill_one) = if swapped { (right, left) } else { (left, right) };
    let _cells_guard = ctx.reserve_cells(many.len() + one.len(), steps)?;
    let any = |rows: &[Row], step| rows.iter().any(|r| r.has(step));
    let active = (0..steps).map(|s| match b.is_filled() {
        true => any(many, s) || any(one, s),
        false => any(many, s) && any(one, s),
    });
    let (active, mut rows) = (active.collect(), Vec::with_capacity(many.len()));
    let mut combine = VectorJoin {
        added: AddedLabels::new(ctx)?,
        b,
        many,
        one,
        swapped,
        fill_many,
        fill_one,
        active,
        is_shared: ctx.is_shared,
        failure: None,
        notes: vec![None; steps],
        drop_name: b.return_bool && !ctx.options.delayed_name_removal,
    };
    for (matched, group) in combine.groups() {
        combine.group(ctx, &matched, &group, &mut rows)?;
    }
    if let Some((_, _, message)) = combine.failure {
        return Err(Error::execution(message));
    }
    // Only the last series of a step causes an annotation, and neither a shard nor a member knows
    // that series.
    if combine.notes.iter().any(Option::is_some) {
        if ctx.shard.is_some() {
            return Err(ctx.restart(Restart::Unsharded(None)));
        } else if ctx.is_shared {
            return Err(Error::execution(INCOMPATIBLE_OPERANDS_ERROR));
        }
    }
    for (_, note) in combine.notes.into_iter().flatten() {
        ctx.annotate(note.annotation(b.op, node.span));
    }
    rows.retain(|r| !r.is_empty());
    match node.grid.is_instant() && ctx.options.delayed_name_removal {
        true => Ok(rows),
        false => merge_duplicates(rows),
    }
}

impl VectorJoin<'_> {
    /// Returns the match groups, ordered by their first series.
    fn groups(&self) -> Vec<(Labels, Group)> {
        let mut keys = Keys::new(self.b.key_names());
        let mut groups: Vec<(Labels, Group)> = Vec::new();
        let mut at = |labels: &SeriesLabels, groups: &mut Vec<(Labels, Group)>| {
            let key = keys.of(labels);
            if key == groups.len() {
                groups.push((keys.labels(key).clone(), Group::default()));
            }
            key
        };
        for (i, row) in self.many.iter().enumerate() {
            let g = at(&row.labels, &mut groups);
            groups[g].1.many.push(i);
        }
        for (i, row) in self.one.iter().enumerate() {
            let g = at(&row.labels, &mut groups);
            groups[g].1.one.push(i);
        }
        groups
    }

    /// Records an error unless an earlier one is known. `rank` orders the errors within a step.
    fn fail(&mut self, step: usize, rank: usize, message: impl FnOnce() -> String) {
        if self.failure.as_ref().is_none_or(|(s, r, _)| (step, rank) < (*s, *r)) {
            self.failure = Some((step, rank, message()));
        }
    }

    /// Pairs the series of one group and evaluates the pairs.
    fn group(
        &mut self,
        ctx: &Context<'_>,
        matched: &Labels,
        group: &Group,
        rows: &mut Vec<Row>,
    ) -> Result<(), Error> {
        self.check_one(matched, group);
        let pairs = self.pairs(ctx, matched, group)?;
        // To detect duplicate matches, track the steps that already have a match. One-to-one
        // matching tracks them per group. Other matching tracks them per result label set.
        let steps = self.active.len();
        let one_to_one = self.b.matching.card == Cardinality::OneToOne;
        let mut done = vec![false; steps];
        let mut same: LabelMap<Vec<bool>> = LabelMap::default();
        let mut counts: LabelMap<usize> = LabelMap::default();
        if !one_to_one
            && group.many.len() > 1
            && !are_distinct(pairs.iter().map(|pair| &pair.labels))
        {
            pairs
                .iter()
                .for_each(|pair| *counts.entry(Labels::clone(&pair.labels)).or_default() += 1);
        }
        let needs_done = self.fill_many.is_some() || one_to_one && pairs.len() > 1;
        for (order, pair) in pairs.iter().enumerate() {
            ctx.check()?;
            let track =
                !counts.is_empty() && counts.get(&*pair.labels).is_some_and(|count| *count > 1);
            let mut row = Row::empty(pair.labels.clone(), 0);
            row.drop_name = self.b.return_bool;
            row.origin = pair.many.and_then(|many| self.many[many].origin.clone());
            if let Some((many, one)) = self.plain_operands(pair).filter(|_| !track && !needs_done) {
                let cells = &mut self.many[many].floats;
                let is_only_use = group.one.len() == 1 && self.fill_one.is_none();
                row.floats = if is_only_use { std::mem::take(cells) } else { cells.clone() };
                apply_floats(self.b.op, self.swapped, &mut row.floats, &self.one[one].floats);
                rows.push(row);
                continue;
            }
            row.floats.resize(steps, absent());
            for step in 0..steps {
                let Some((many, one)) = self.cells(group, pair, step, &done) else { continue };
                let (l, r) = if self.swapped { (one, many) } else { (many, one) };
                let result = apply(self.b.op, l, r);
                let order = pair.many.unwrap_or(self.many.len() + order);
                let last = self.notes[step].is_none_or(|(before, _)| before <= order);
                if let Some(note) = result.note.filter(|_| last) {
                    self.notes[step] = Some((order, note));
                }
                let Some(outcome) = result.outcome else { continue };
                if one_to_one && done[step] {
                    self.fail(step, usize::MAX, || NOT_EXPLICIT_ERROR.to_owned());
                }
                done[step] = true;
                if track {
                    let seen = same
                        .entry(Labels::clone(&pair.labels))
                        .or_insert_with(|| vec![false; steps]);
                    if std::mem::replace(&mut seen[step], true) {
                        self.fail(step, usize::MAX, || NOT_UNIQUE_ERROR.to_owned());
                    }
                }
                match (outcome, self.b.return_bool, result.keep) {
                    (_, true, keep) => row.floats[step] = f64::from(u8::from(keep)),
                    (_, false, false) => {}
                    (Outcome::Float(v), false, true) => row.floats[step] = v,
                    (Outcome::Histogram(h), false, true) => row.set_histogram(step, h),
                }
            }
            rows.push(row);
        }
        Ok(())
    }

    /// Returns the rows of a pair if its result at every step is plain arithmetic on floats.
    fn plain_operands(&self, pair: &Pair) -> Option<(usize, usize)> {
        let (many, one) = (&self.many[pair.many?], &self.one[pair.one?]);
        let has_only_floats = many.histograms.is_none() && one.histograms.is_none();
        (is_plain(self.b.op) && has_only_floats).then_some((pair.many?, pair.one?))
    }

    /// Checks that the "one" side of a group has at most one series at every step.
    fn check_one(&mut self, matched: &Labels, group: &Group) {
        if group.one.len() < 2 {
            return;
        }
        for step in 0..self.active.len() {
            let one = self.one;
            let mut present = group.one.iter().filter(|i| one[**i].has(step));
            let (Some(a), Some(b)) = (present.next(), present.next()) else { continue };
            if !self.active[step] && !self.is_shared {
                continue;
            }
            let side = if self.swapped { "left" } else { "right" };
            // Prometheus scans the "one" side first and fails at the first duplicate.
            self.fail(step, *b, || {
                let mut names = [one[*a].labels.to_string(), one[*b].labels.to_string()];
                names.sort();
                let [a, b] = names;
                format!(
                    "found duplicate series for the match group {matched} on the {side} hand-side of the operation: [{a}, {b}];many-to-many matching not allowed: matching labels must be unique on one side"
                )
            });
        }
    }

    /// Returns all pairs of a group, including the pairs that use a fill value.
    fn pairs(
        &mut self,
        ctx: &Context<'_>,
        matched: &Labels,
        group: &Group,
    ) -> Result<Vec<Pair>, Error> {
        let mut pairs = Vec::with_capacity(group.many.len());
        let included: Vec<_> =
            group.one.iter().map(|o| self.included(|| &self.one[*o].labels)).collect();
        for m in &group.many {
            let many = &self.many[*m].labels;
            for (o, included) in group.one.iter().zip(&included) {
                let labels = self.result(many, included.as_ref());
                self.added.add(ctx, labels.memory().saturating_sub(many.memory()))?;
                pairs.push(Pair { many: Some(*m), one: Some(*o), labels });
            }
            if self.fill_one.is_some() {
                let labels = self.result(many, self.included(|| matched).as_ref());
                pairs.push(Pair { many: Some(*m), one: None, labels });
            }
        }
        if self.fill_many.is_some() {
            for (o, included) in group.one.iter().zip(&included) {
                let labels = self.result(&matched.clone().into(), included.as_ref());
                pairs.push(Pair { many: None, one: Some(*o), labels });
            }
        }
        Ok(pairs)
    }

    /// Returns the samples of a pair at a step, applying fill values.
    fn cells(
        &self,
        group: &Group,
        pair: &Pair,
        step: usize,
        done: &[bool],
    ) -> Option<(Cell<'_>, Cell<'_>)> {
        if !self.active[step] {
            return None;
        }
        let many = pair.many.map(|m| self.many[m].cell(step));
        let one = pair.one.map(|o| self.one[o].cell(step));
        let (many, one) = match (many, one) {
            (Some(many), Some(one)) => (many, one),
            (Some(many), None) => {
                let missing = !group.one.iter().any(|o| self.one[*o].has(step));
                (many, missing.then_some(Cell::Float(self.fill_one?))?)
            }
            (None, one) => {
                let missing = !done[step];
                (missing.then_some(Cell::Float(self.fill_many?))?, one?)
            }
        };
        match (many, one) {
            (Cell::Absent, _) | (_, Cell::Absent) => None,
            cells => Some(cells),
        }
    }

    /// Returns the labels that `group_left` or `group_right` copies from the "one" side, or `None` if the
    /// modifier lists no labels.
    fn included<'a>(&self, one: impl FnOnce() -> &'a Labels) -> Option<Arc<Labels>> {
        let include = &self.b.matching.include;
        (!include.is_empty())
            .then(|| one().filter(|name| include.iter().any(|listed| listed == name)).into())
    }

    /// Returns the labels of the result series for a pair.
    fn result(&self, many: &SeriesLabels, included: Option<&Arc<Labels>>) -> SeriesLabels {
        let matching = &self.b.matching;
        let drop_schema = self.drop_name || changes_schema(self.b.op);
        let narrows =
            matching.card == Cardinality::OneToOne && (matching.on || !matching.labels.is_empty());
        if !narrows && included.is_none() {
            return if drop_schema { many.without_name() } else { many.clone() };
        }
        if let Some((set, included)) = many.rank().zip(included)
            && !matching.include.iter().any(|name| set.all.ranked.has_label(name))
        {
            return Rank { has_name: set.has_name && !drop_schema, ..set }.with_added(included);
        }
        let lists = |names: &[String], name: &str| names.iter().any(|listed| listed == name);
        let labels = many.filter(|name| {
            let is_dropped = drop_schema && is_metadata_label(name)
                || narrows && matching.on != lists(&matching.labels, name)
                || lists(&matching.include, name);
            !is_dropped
        });
        match included {
            Some(included) => labels.overlaid(included).into(),
            None => labels.into(),
        }
    }
}
