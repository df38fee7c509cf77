//! The encoding in which a cluster returns the output of a part. Only engines with the same
//! [fingerprint](crate::engine::EngineOptions::language_fingerprint) exchange it.

use varve_model::Error;

use crate::codec::Codec;
use crate::engine::Query;
use crate::eval::result;
use crate::eval::row::Row;
use crate::plan::Grid;
use crate::source::Reservation;
use crate::value::{QueryOutput, QueryValue};

impl QueryOutput {
    /// Appends the output of the part `query` to `out`, and reserves the added bytes.
    ///
    /// # Errors
    /// Fails if the memory budget is exceeded.
    pub fn encode(
        mut self,
        query: &Query,
        out: &mut Vec<u8>,
        reserved: &mut Reservation,
    ) -> Result<(), Error> {
        if !query.exact_stats {
            (self.stats.samples_per_step, self.stats.samples_read_per_step) = Default::default();
        }
        let (grid, mut length) = (Grid::of(query), out.len());
        (self.annotations, self.stats, self.costs, self.value.series()).encode(out);
        for series in self.value.into_series() {
            Row::of_series(&grid, series).encode(out);
            reserved.grow(out.len() - std::mem::replace(&mut length, out.len()))?;
        }
        Ok(())
    }

    /// Decodes the output of the part `query` from the front of `input`, and reserves its memory.
    ///
    /// # Errors
    /// Fails if `input` is malformed or the memory budget is exceeded.
    pub fn decode(
        query: &Query,
        input: &mut &[u8],
        reserved: &mut Reservation,
    ) -> Result<Self, Error> {
        let (annotations, stats, costs, count): (_, _, _, usize) = Codec::decode(input)?;
        let (grid, mut samples, mut series) = (Grid::of(query), Vec::new(), Vec::new());
        reserved.grow(grid.steps.saturating_mul(size_of::<f64>()))?;
        for _ in 0..count {
            let row = Row::decode(input, grid.steps)?;
            // A sample needs a timestamp in addition to its cell.
            reserved.grow(row.memory() + row.samples() as usize * size_of::<i64>())?;
            match query.step_ms {
                0 => samples.extend(result::sample(&row, query.start_ms)),
                _ => series.push(result::series(grid, row)),
            }
        }
        let value = if query.step_ms == 0 {
            QueryValue::Vector(samples)
        } else {
            QueryValue::Matrix(series)
        };
        Ok(Self { value, annotations, stats, costs, plan: None })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::source::unlimited_budget;

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(0..6_u8, 0..200)) {
            let mut reserved = Reservation::new(&unlimited_budget(), 0).unwrap();
            let _ = QueryOutput::decode(&Query::range("x", 0, 30, 10), &mut &*bytes, &mut reserved);
        }
    }
}
