//! The sort order of series in a block. Series are sorted by metric name, so a query for one metric
//! reads adjacent pages, and then by commonly selected labels.

use std::cmp::Ordering;

use varve_model::{Labels, METRIC_NAME};

/// The labels by which the series of a block are sorted first, most significant first.
pub const SORT_LABELS: [&str; 4] = [METRIC_NAME, "cluster", "namespace", "job"];

/// Compares label sets in the order in which a block stores its series (*block order*).
///
/// Label sets are compared by metric name, `cluster`, `namespace` and `job`, and then by all
/// labels. An absent label sorts first. The result is `Equal` only for equal label sets.
pub fn block_order(a: &Labels, b: &Labels) -> Ordering {
    if a == b {
        return Ordering::Equal;
    }
    sort_values(a).cmp(&sort_values(b)).then_with(|| a.cmp(b))
}

/// Returns the values of the [`SORT_LABELS`]. An absent label has an empty value.
fn sort_values(labels: &Labels) -> [&[u8]; SORT_LABELS.len()] {
    let mut values = [&[][..]; SORT_LABELS.len()];
    for (name, value) in labels.byte_pairs() {
        if let Some(at) = SORT_LABELS.iter().position(|sorted| sorted.as_bytes() == name) {
            values[at] = value;
        }
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn block_order_compares_sort_labels_before_other_labels() {
        let labels = |pairs: &[(&str, &str)]| {
            Labels::from_pairs(pairs.iter().copied()).expect("valid labels")
        };
        let sorted = [
            labels(&[("a", "9")]),
            labels(&[("__name__", "a"), ("zone", "1")]),
            labels(&[("__name__", "a"), ("job", "x")]),
            labels(&[("__name__", "a"), ("job", "x"), ("zone", "0")]),
            labels(&[("__name__", "a"), ("a", "1"), ("job", "y")]),
            labels(&[("__name__", "a"), ("a", "0"), ("cluster", "c"), ("job", "a")]),
            labels(&[("__name__", "b")]),
        ];
        for pair in sorted.windows(2) {
            assert_eq!(block_order(&pair[0], &pair[1]), Ordering::Less, "{pair:?}");
            assert_eq!(block_order(&pair[1], &pair[0]), Ordering::Greater, "{pair:?}");
        }
        assert_eq!(block_order(&sorted[3], &sorted[3].clone()), Ordering::Equal);
    }
}
