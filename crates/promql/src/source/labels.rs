//! The labels of a series during evaluation: a rank, or text.

use std::cmp::Ordering;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use varve_model::{Labels, is_metadata_label};

use super::{RankedLabels, Reservation};

/// The label sets of a select, and the reservation that lasts as long as a query refers to them.
#[derive(Clone, Debug)]
pub struct SharedLabels {
    /// The label sets.
    pub ranked: Arc<RankedLabels>,
    /// The reservation for `ranked`.
    pub reserved: Arc<Reservation>,
}

/// A label set that is an integer until its text is needed.
///
/// Dereferencing builds the text once. Operators that handle every series, such as aggregations and
/// joins, use the rank instead.
#[derive(Clone, Debug)]
pub struct SeriesLabels(Form);

#[derive(Clone, Debug)]
enum Form {
    Text(Labels),
    Ranked {
        all: Arc<SharedLabels>,
        rank: u32,
        has_name: bool,
        /// Labels that a join has added. No set of `all` has their names.
        added: Option<Arc<Labels>>,
        text: OnceLock<Labels>,
    },
}

/// A label set as a position in [`RankedLabels`].
#[derive(Clone, Copy)]
pub(crate) struct Rank<'a> {
    pub(crate) all: &'a Arc<SharedLabels>,
    pub(crate) rank: u32,
    /// Whether the set still has its metadata labels.
    pub(crate) has_name: bool,
}

impl Rank<'_> {
    /// Returns whether `other` is a set of the same select, from which the same labels were dropped.
    #[inline]
    pub(crate) fn is_like(&self, other: &SeriesLabels) -> bool {
        other.rank().is_some_and(|other| {
            Arc::ptr_eq(&self.all.ranked, &other.all.ranked) && self.has_name == other.has_name
        })
    }

    /// Returns whether all sets that are like this set are distinct.
    pub(crate) fn is_unique(&self) -> bool {
        self.has_name || self.all.ranked.is_distinct_without_name()
    }

    /// Returns the labels that this position identifies.
    #[inline]
    pub(crate) fn labels(self) -> SeriesLabels {
        let Self { all, rank, has_name } = self;
        SeriesLabels(Form::Ranked {
            all: Arc::clone(all),
            rank,
            has_name,
            added: None,
            text: OnceLock::new(),
        })
    }

    /// Returns the labels with `added`, whose names no set of the select may have.
    pub(crate) fn with_added(self, added: &Arc<Labels>) -> SeriesLabels {
        let (Self { all, rank, has_name }, added) = (self, Some(Arc::clone(added)));
        SeriesLabels(Form::Ranked {
            all: Arc::clone(all),
            rank,
            has_name,
            added,
            text: OnceLock::new(),
        })
    }
}

impl SeriesLabels {
    /// Refers to a set of `all`. Give each thread its own `Arc`, because every series updates its count.
    #[inline]
    pub fn ranked(all: &Arc<SharedLabels>, rank: u32) -> Self {
        Rank { all, rank, has_name: true }.labels()
    }

    /// Returns the position of the set, if the position alone determines the labels.
    #[inline]
    pub(crate) fn rank(&self) -> Option<Rank<'_>> {
        self.parts().filter(|(_, added)| added.is_none()).map(|(rank, _)| rank)
    }

    /// Returns the position of the set, and the labels that a join has added.
    #[inline]
    pub(crate) fn parts(&self) -> Option<(Rank<'_>, Option<&Arc<Labels>>)> {
        match self.0 {
            Form::Text(_) => None,
            Form::Ranked { ref all, rank, has_name, ref added, .. } => {
                Some((Rank { all, rank, has_name }, added.as_ref()))
            }
        }
    }

    pub(crate) fn into_text(self) -> Labels {
        match self.0 {
            Form::Text(text) => text,
            Form::Ranked { .. } => Labels::clone(&self),
        }
    }

    /// Returns the labels without `__name__` and the other metric metadata labels.
    pub(crate) fn without_name(&self) -> Self {
        match self.rank() {
            Some(rank) => Rank { has_name: false, ..rank }.labels(),
            None if self.iter().any(|(name, _)| is_metadata_label(name)) => {
                self.filter(|name| !is_metadata_label(name)).into()
            }
            None => self.clone(),
        }
    }

    /// Returns the metric name without building the text of the set.
    pub(crate) fn metric_name(&self) -> &str {
        match self.rank() {
            Some(Rank { all, rank, has_name: true }) => all.ranked.metric_name(rank),
            Some(_) => "",
            None => Labels::metric_name(self),
        }
    }

    /// Compares two sets in label order.
    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        match self.rank().zip(other.rank()) {
            Some((a, b)) if a.has_name && a.is_like(other) => a.rank.cmp(&b.rank),
            _ => Labels::cmp(self, other),
        }
    }

    /// Returns the size of the text in bytes, whether or not it has been built.
    pub(crate) fn memory(&self) -> usize {
        match self.parts() {
            Some((Rank { all, rank, .. }, added)) => {
                all.ranked.text_size(rank)
                    + added.map_or(size_of::<Labels>(), |added| added.memory())
            }
            None => Labels::memory(self),
        }
    }
}

impl Deref for SeriesLabels {
    type Target = Labels;

    fn deref(&self) -> &Labels {
        match &self.0 {
            Form::Text(text) => text,
            Form::Ranked { all, rank, has_name, added, text } => text.get_or_init(|| {
                let own =
                    all.ranked.table().filter(*rank, |id| *has_name || !all.ranked.is_metadata(id));
                added.iter().fold(own, |own, added| own.overlaid(added))
            }),
        }
    }
}

impl From<Labels> for SeriesLabels {
    fn from(text: Labels) -> Self {
        Self(Form::Text(text))
    }
}
