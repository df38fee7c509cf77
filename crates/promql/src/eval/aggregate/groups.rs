//! The groups of an aggregation.

use std::future::ready;

use varve_model::{Error, LabelMap, Labels, is_metadata_label};

use super::super::context::Context;
use super::super::row::Row;
use crate::order::sorted;
use crate::plan::Aggregation;

/// The groups seen so far.
pub(super) struct Groups<'a> {
    aggregation: &'a Aggregation,
    index: LabelMap<usize>,
    /// The labels of the group that is looked for.
    wanted: Vec<u8>,
    groups: Vec<Group>,
}

struct Group {
    labels: Labels,
    /// The last step at which it has a sample.
    last: Option<usize>,
    /// Whether a series that has a sample at that step wants its name dropped:
    /// as in Prometheus, the last step decides.
    drop_name: bool,
}

impl<'a> Groups<'a> {
    pub(super) fn new(aggregation: &'a Aggregation) -> Self {
        Self { aggregation, index: LabelMap::default(), wanted: Vec::new(), groups: Vec::new() }
    }

    /// The group of a row, and whether it is a new one.
    pub(super) fn of(&mut self, row: &Row) -> (usize, bool) {
        self.wanted.clear();
        group_labels_into(self.aggregation, &row.labels, &mut self.wanted);
        let next = self.groups.len();
        let at = match self.index.get(self.wanted.as_slice()) {
            Some(at) => *at,
            None => {
                let labels = group_labels(self.aggregation, &row.labels);
                self.index.insert(labels.clone(), next);
                self.groups.push(Group { labels, last: None, drop_name: false });
                next
            }
        };
        let group = &mut self.groups[at];
        let last = (0..row.floats.len()).rev().find(|s| row.has(*s));
        if last >= group.last {
            group.drop_name = row.drop_name || last == group.last && group.drop_name;
            group.last = last;
        }
        (at, at == next)
    }

    /// How many groups there are.
    pub(super) fn len(&self) -> usize {
        self.groups.len()
    }

    /// The labels of the groups, and whether their names are to be dropped.
    pub(super) fn into_labels(self) -> Vec<(Labels, bool)> {
        self.groups.into_iter().map(|g| (g.labels, g.drop_name)).collect()
    }
}

/// Of each group the series that is first by its labels. Where series come in any order,
/// groups stand by these as they would had the series been sorted.
#[derive(Default)]
pub(super) struct Firsts(Vec<Labels>);

impl Firsts {
    /// Takes a series in; a group's number is at most that of groups so far.
    pub(super) fn note(&mut self, group: usize, series: &Labels) {
        match self.0.get_mut(group) {
            Some(first) if *series < *first => first.clone_from(series),
            Some(_) => {}
            None => self.0.push(series.clone()),
        }
    }

    /// Sorts the rows of the groups.
    pub(super) async fn sort(self, ctx: &Context<'_>, rows: Vec<Row>) -> Result<Vec<Row>, Error> {
        let rows: Vec<(Labels, Row)> = self.0.into_iter().zip(rows).collect();
        let rows = sorted(rows, |a, b| a.0.cmp(&b.0), || ready(ctx.check())).await?;
        Ok(rows.into_iter().map(|(_, row)| row).collect())
    }
}

/// The labels of the group that a series belongs to.
pub(super) fn group_labels(a: &Aggregation, labels: &Labels) -> Labels {
    labels.filter(|name| is_of_group(a, name))
}

/// Appends the encoding of these labels.
fn group_labels_into(a: &Aggregation, labels: &Labels, out: &mut Vec<u8>) {
    if a.without || !a.grouping.is_empty() {
        labels.filter_into(|name| is_of_group(a, name), out);
    }
}

fn is_of_group(a: &Aggregation, name: &str) -> bool {
    let named = a.grouping.binary_search_by(|g| g.as_str().cmp(name)).is_ok();
    if a.without { !is_metadata_label(name) && !named } else { named }
}
