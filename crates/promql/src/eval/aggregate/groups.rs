//! Assignment of series to aggregation groups.

use std::future::ready;

use serde::{Deserialize, Serialize};
use varve_model::{Error, Labels};

use super::super::context::Context;
use super::super::keys::Keys;
use super::super::row::Row;
use crate::order::sorted;
use crate::plan::{Aggregation, KeyNames};
use crate::source::SeriesLabels;

/// The aggregation groups found so far.
pub(super) struct Groups<'a> {
    keys: Keys<'a>,
    groups: Vec<Group>,
}

/// An aggregation group.
#[derive(Serialize, Deserialize)]
pub(super) struct Group {
    labels: Labels,
    /// The last step at which the group has a sample.
    last: Option<usize>,
    /// Whether the group's metric name is marked for removal. As in Prometheus, this is true if the
    /// name is marked in any series that has a sample at the step `last`.
    drop_name: bool,
}

impl<'a> Groups<'a> {
    pub(super) fn new(aggregation: &'a Aggregation) -> Self {
        Self::by(aggregation.key_names())
    }

    /// Creates groups that are identified by the labels `names`.
    pub(super) fn by(names: KeyNames<'a>) -> Self {
        Self { keys: Keys::new(names), groups: Vec::new() }
    }

    /// Returns the index of a row's group, and whether the group was newly created.
    pub(super) fn of(&mut self, row: &Row) -> (usize, bool) {
        let histogram = row.histograms.as_ref().and_then(|h| h.iter().rposition(Option::is_some));
        let last = row.float_steps().next_back().max(histogram);
        let key = self.keys.of(&row.labels);
        self.add(key, last, row.drop_name)
    }

    /// Adds a group of a shard. Returns its index, and whether the group was newly created.
    pub(super) fn merge(&mut self, group: &Group) -> (usize, bool) {
        let key = self.keys.of_text(&group.labels);
        self.add(key, group.last, group.drop_name)
    }

    fn add(&mut self, at: usize, last: Option<usize>, drop_name: bool) -> (usize, bool) {
        let next = self.groups.len();
        if at == next {
            self.groups.push(Group {
                labels: self.keys.labels(at).clone(),
                last: None,
                drop_name: false,
            });
        }
        let group = &mut self.groups[at];
        if last >= group.last {
            group.drop_name = drop_name || last == group.last && group.drop_name;
            group.last = last;
        }
        (at, at == next)
    }

    /// Iterates over the groups in the order of their indexes.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter()
    }

    /// Returns the number of groups.
    pub(super) fn len(&self) -> usize {
        self.groups.len()
    }

    /// Returns the labels and the `drop_name` flag of each group.
    pub(super) fn into_labels(self) -> Vec<(Labels, bool)> {
        self.groups.into_iter().map(|g| (g.labels, g.drop_name)).collect()
    }
}

/// For each group, the label set that sorts first among the group's input series.
///
/// If series arrive unordered, sorting the groups by these labels gives the order that sorted input
/// would have produced.
#[derive(Default)]
pub(super) struct MinLabels(Vec<SeriesLabels>);

impl MinLabels {
    /// Records a series of a group. `group` must be an existing index or the next unused one.
    pub(super) fn record(&mut self, group: usize, series: &SeriesLabels) {
        match self.0.get_mut(group) {
            Some(first) if series.compare(first).is_lt() => first.clone_from(series),
            Some(_) => {}
            None => self.0.push(series.clone()),
        }
    }

    /// Returns the smallest label set of each group.
    pub(super) fn into_labels(self) -> Vec<Labels> {
        self.0.into_iter().map(SeriesLabels::into_text).collect()
    }

    /// Sorts the result rows by the smallest label set of their group.
    pub(super) async fn sort(self, ctx: &Context<'_>, rows: Vec<Row>) -> Result<Vec<Row>, Error> {
        let rows: Vec<_> = self.0.into_iter().zip(rows).collect();
        let rows = sorted(rows, |a, b| a.0.compare(&b.0), || ready(ctx.check())).await?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }
}

/// Returns the labels of the group that a series belongs to.
pub(super) fn group_labels(a: &Aggregation, labels: &Labels) -> Labels {
    labels.filter(|name| a.key_names().contains(name))
}
