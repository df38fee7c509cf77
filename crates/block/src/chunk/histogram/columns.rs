//! Assigns histogram buckets to columns. The encoder and decoder derive the same numbering from the
//! layouts alone.
//!
//! Layouts with the same schema, custom bounds and count type share one column per bucket index. A
//! side (positive or negative) whose spans do not match its counts gets separate columns.

use std::collections::HashMap;

use super::layout::{self, Layout, Side};

/// The column number of each bucket of a layout, in bucket order.
#[derive(Debug, Default)]
pub(super) struct Slots {
    pub(super) positive: Vec<u32>,
    pub(super) negative: Vec<u32>,
}

/// The bucket columns of a frame.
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
    /// The layout number, set only if the spans of this side do not match its counts. Such a side
    /// does not share columns with other layouts.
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
