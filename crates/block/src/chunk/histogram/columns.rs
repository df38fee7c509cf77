//! Assigns each histogram bucket to a column, which stores that bucket's counts over time.
//!
//! The assignment is not stored, because the encoder and decoder both compute it from the histogram
//! layouts. Layouts with the same schema, custom bounds and count type share one column per bucket
//! index. If the positive or negative spans of a layout do not match its number of bucket counts,
//! those buckets get their own columns.

use std::collections::HashMap;

use super::layout::{self, Layout, Side};

/// The column number of each bucket of a layout, in bucket order.
#[derive(Debug, Default)]
pub(super) struct Slots {
    pub(super) positive: Vec<u32>,
    pub(super) negative: Vec<u32>,
}

/// The assignment of buckets to columns for one frame (a group of histograms that are encoded
/// together).
#[derive(Debug)]
pub(super) struct Columns {
    /// The column numbers for each layout.
    pub(super) slots: Vec<Slots>,
    /// Whether each column holds float counts.
    pub(super) float: Vec<bool>,
}

/// The properties that buckets must share to use the same column.
#[derive(Clone, PartialEq, Eq, Hash)]
struct BucketSpace<'a> {
    float: bool,
    schema: i32,
    bounds: &'a [u64],
    negative: bool,
    /// The layout number if these buckets cannot share columns with other layouts, and `None`
    /// otherwise. Buckets cannot share columns if their spans do not match their number of counts.
    own: Option<usize>,
}

impl Columns {
    /// Assigns the columns for a frame with the given layouts.
    pub(super) fn from_layouts(layouts: &[Layout]) -> Self {
        let mut spaces: HashMap<BucketSpace<'_>, HashMap<i64, u32>> = HashMap::new();
        let mut float = Vec::new();
        let mut slots = Vec::with_capacity(layouts.len());
        for (number, layout) in layouts.iter().enumerate() {
            let mut assign = |side: &Side, negative: bool| -> Vec<u32> {
                let regular = side.regular();
                let space = BucketSpace {
                    float: layout.float,
                    schema: layout.schema,
                    bounds: &layout.bounds,
                    negative,
                    own: (!regular).then_some(number),
                };
                let numbers = spaces.entry(space).or_default();
                let mut column = |index: i64| {
                    *numbers.entry(index).or_insert_with(|| {
                        float.push(layout.float);
                        (float.len() - 1) as u32
                    })
                };
                if regular {
                    layout::indexes(&side.spans).map(&mut column).collect()
                } else {
                    (0..side.len as i64).map(&mut column).collect()
                }
            };
            let positive = assign(&layout.positive, false);
            let negative = assign(&layout.negative, true);
            slots.push(Slots { positive, negative });
        }
        Self { slots, float }
    }
}
