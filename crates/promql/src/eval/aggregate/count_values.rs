//! The `count_values` aggregation, which returns one series per distinct sample value.

use std::collections::HashMap;

use varve_model::{Error, Labels};

use super::super::context::Context;
use super::super::row::{Batch, Cell, Row, is_absent};
use super::super::stream::collect_batch;
use super::groups::group_labels;
use crate::plan::{Aggregation, Node, Op};

/// Counts the occurrences of each value in each group.
pub(super) async fn aggregate(
    ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
) -> Result<Batch, Error> {
    let label = match a.param.as_ref().map(|p| &p.op) {
        Some(Op::String(s)) => String::from_utf8_lossy(s).into_owned(),
        _ => return Err(Error::invalid("count_values requires a label name")),
    };
    let mut grouping = a.grouping.clone();
    if !a.without {
        grouping.push(label.clone());
        grouping.sort();
    }
    let steps = node.grid.steps;
    let Batch { rows, guard: _guard } =
        collect_batch(ctx, super::super::vector(ctx, &a.arg)).await?;
    let mut index: HashMap<Labels, usize> = HashMap::new();
    let mut out: Vec<Row> = Vec::new();
    let mut guard = ctx.reserve(0, 0)?;
    for row in &rows {
        ctx.check()?;
        // Values often repeat across steps, so only look up the group when the value changes.
        let mut last: Option<(u64, usize)> = None;
        for step in 0..steps {
            let (bits, text) = match row.cell(step) {
                Cell::Absent => continue,
                Cell::Float(v) => (Some(v.to_bits()), None),
                Cell::Histogram(h) => (None, Some(super::super::histogram::text(h)?)),
            };
            let cached = last.filter(|(b, _)| bits == Some(*b)).map(|(_, i)| i);
            let i = match cached {
                Some(i) => i,
                None => {
                    let text = text.unwrap_or_else(|| {
                        crate::number::fixed(f64::from_bits(bits.unwrap_or_default()))
                    });
                    let labels_with_value = row.labels.builder().set(&label, &text).build();
                    let labels = output_labels(a, &grouping, &labels_with_value);
                    *index.entry(labels).or_insert_with_key(|labels| {
                        out.push(Row::empty(labels.clone(), steps));
                        out.len() - 1
                    })
                }
            };
            if i == out.len() - 1 && cached.is_none() {
                guard.merge(ctx.reserve(out[i].memory() / 4, 0)?);
            }
            last = bits.map(|b| (b, i));
            let count = &mut out[i].floats[step];
            *count = if is_absent(*count) { 1.0 } else { *count + 1.0 };
        }
    }
    ctx.batch(out)
}

/// Returns the labels of the output group, including the label that holds the value.
fn output_labels(a: &Aggregation, grouping: &[String], labels_with_value: &Labels) -> Labels {
    match a.without {
        true => group_labels(a, labels_with_value),
        false => labels_with_value.filter(|name| grouping.iter().any(|g| g == name)),
    }
}
