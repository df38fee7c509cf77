//! The "one" side of a join, which the coordinator evaluates once and sends to every shard.
//!
//! Each row is encoded together with the labels that it is matched on. A shard decodes only the rows
//! that match its own series, so that its memory does not grow with the whole operand.

use varve_model::{Error, LabelMap, LabelSet, Labels};

use crate::codec::{Codec, decode_bytes, encode_bytes};
use crate::eval::binary::signature;
use crate::eval::context::Context;
use crate::eval::row::{Batch, Row};
use crate::plan::VectorBinary;

/// Encodes the rows of the join's "one" side.
pub(super) fn encode(
    ctx: &Context<'_>,
    join: &VectorBinary,
    rows: &[Row],
) -> Result<Vec<u8>, Error> {
    let signatures: Vec<Labels> = rows.iter().map(|row| signature(&row.labels, join)).collect();
    let mut counts: LabelMap<usize> = LabelMap::default();
    for signature in &signatures {
        *counts.entry(signature.clone()).or_default() += 1;
    }
    let (mut out, mut encoded_row) = (Vec::new(), Vec::new());
    for (row, signature) in rows.iter().zip(&signatures) {
        ctx.check()?;
        signature.encode(&mut out);
        // Duplicates on the "one" side fail the query even if they match no series.
        let is_duplicate = !join.op.is_set() && counts.get(signature).is_some_and(|n| *n > 1);
        is_duplicate.encode(&mut out);
        encoded_row.clear();
        row.encode(&mut encoded_row);
        encode_bytes(&encoded_row, &mut out);
    }
    Ok(out)
}

/// Decodes the rows that can affect the result of the join for the rows in `many`.
pub(super) fn decode(
    ctx: &Context<'_>,
    join: &VectorBinary,
    many: &[Row],
    mut input: &[u8],
) -> Result<Batch, Error> {
    let signatures: LabelSet = many.iter().map(|row| signature(&row.labels, join)).collect();
    let mut needed = Vec::new();
    while !input.is_empty() {
        ctx.check()?;
        let is_matched = signatures.contains(decode_bytes(&mut input)?);
        let (is_duplicate, row) = (bool::decode(&mut input)?, decode_bytes(&mut input)?);
        if is_matched || is_duplicate {
            needed.push(row);
        }
    }
    let steps = join.sides().1.grid.steps;
    let cells_guard = ctx.reserve_cells(needed.len(), steps)?;
    let rows = needed.into_iter().map(|mut row| Row::decode(&mut row, steps));
    let rows = rows.collect::<Result<_, _>>()?;
    drop(cells_guard);
    ctx.batch(rows)
}
