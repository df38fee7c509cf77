//! What sources have answered to a select.

use varve_block::{EncodedRollup, EncodedSeries};
use varve_model::{Error, ErrorKind};
use varve_promql::source::Reservation;
use varve_store_rpc::in_process::SelectPart;

use crate::late::LateSeries;
use crate::resolution_plan::ResolutionPlan;

/// Series in the parts in which they came.
pub(crate) type Parts<T = EncodedSeries> = Vec<Vec<T>>;

/// What all sources have answered to a select, or to several, still coded.
#[derive(Default)]
pub(crate) struct Answers {
    /// Series with raw samples.
    pub(super) raw: Parts,
    /// Series with rollups.
    pub(super) rolled: Parts<EncodedRollup>,
    /// When which of them answers.
    pub(super) resolutions: ResolutionPlan,
    /// Of which series raw samples answer beside others' rollups.
    pub(super) late: LateSeries,
    /// The memory that they are charged with.
    pub(super) charges: Vec<Reservation>,
}

impl Answers {
    /// The parts that all sources have sent.
    pub(crate) fn new(
        parts: impl IntoIterator<Item = (Vec<SelectPart>, Reservation)>,
        resolutions: ResolutionPlan,
    ) -> Self {
        let mut answers = Self { resolutions, ..Self::default() };
        parts.into_iter().for_each(|part| answers.add(part));
        answers
    }

    fn add(&mut self, (parts, charge): (Vec<SelectPart>, Reservation)) {
        for SelectPart { series, rollups, .. } in parts {
            self.raw.push(series);
            if !rollups.is_empty() {
                self.rolled.push(rollups);
            }
        }
        self.charges.push(charge);
    }

    /// Adds the raw samples of series that are late.
    pub(crate) fn add_late(
        &mut self,
        parts: impl IntoIterator<Item = (Vec<SelectPart>, Reservation)>,
        late: LateSeries,
    ) {
        parts.into_iter().for_each(|part| self.add(part));
        self.late = late;
    }

    /// Adds the answers to another selector.
    ///
    /// # Errors
    /// When another version of the catalog was read for it, in which samples have
    /// expired since.
    pub(crate) fn merge(&mut self, other: Self) -> Result<(), Error> {
        if self.charges.is_empty() {
            *self = other;
            return Ok(());
        }
        if self.resolutions != other.resolutions {
            let text = "samples have expired while they were read";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        self.raw.extend(other.raw);
        self.rolled.extend(other.rolled);
        self.charges.extend(other.charges);
        Ok(())
    }

    /// The series with raw samples, as they came.
    pub(crate) fn raw(&self) -> impl Iterator<Item = &EncodedSeries> {
        self.raw.iter().flatten()
    }

    /// How many series have come.
    pub(crate) fn series(&self) -> u64 {
        let raw = self.raw.iter().map(Vec::len).sum::<usize>();
        (raw + self.rolled.iter().map(Vec::len).sum::<usize>()) as u64
    }

    /// Bytes of coded values.
    pub(crate) fn value_bytes(&self) -> u64 {
        let rolled = self.rolled.iter().flatten().flat_map(|s| &s.chunks);
        let chunks = self.raw().flat_map(|s| &s.chunks).chain(rolled);
        chunks.map(|c| c.values.len() as u64).sum()
    }
}
