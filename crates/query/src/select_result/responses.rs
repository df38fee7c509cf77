//! The undecoded responses of all sources (ingesters and store-gateways) to a request for the
//! series that match a selector.

use varve_block::{ChunkBatch, EncodedRollup};
use varve_model::{Error, ErrorKind};
use varve_promql::source::Reservation;
use varve_store_rpc::in_process::SelectPart;

use crate::late::LateSeries;
use crate::resolution_plan::ResolutionPlan;

/// The responses of all sources to one or more selects, with their chunks still encoded.
#[derive(Default)]
pub(crate) struct SelectResponses {
    /// Series with raw samples.
    pub(crate) raw: Vec<ChunkBatch>,
    /// Series with rollups.
    pub(crate) rollups: Vec<Vec<EncodedRollup>>,
    /// The resolution chosen for each time range.
    pub(super) resolutions: ResolutionPlan,
    /// The series with late samples, which arrived after the rollups were built. These series are
    /// read from raw blocks in time ranges where other series use rollups.
    pub(super) late: LateSeries,
    /// The memory reservations for the responses.
    pub(super) charges: Vec<Reservation>,
}

impl SelectResponses {
    /// Collects the response parts of all sources, together with their memory reservations.
    pub(crate) fn new(
        parts: impl IntoIterator<Item = (Vec<SelectPart>, Reservation)>,
        resolutions: ResolutionPlan,
    ) -> Self {
        let mut responses = Self { resolutions, ..Self::default() };
        parts.into_iter().for_each(|part| responses.add(part));
        responses
    }

    fn add(&mut self, (parts, charge): (Vec<SelectPart>, Reservation)) {
        for SelectPart { batch, rollups, .. } in parts {
            if !batch.is_empty() {
                self.raw.push(batch);
            }
            if !rollups.is_empty() {
                self.rollups.push(rollups);
            }
        }
        self.charges.push(charge);
    }

    /// Adds the responses of a second read, which fetched raw samples for the series in `late`. The
    /// rollups of these series lack samples that arrived after the rollups were built.
    pub(crate) fn add_late(
        &mut self,
        parts: impl IntoIterator<Item = (Vec<SelectPart>, Reservation)>,
        late: LateSeries,
    ) {
        parts.into_iter().for_each(|part| self.add(part));
        self.late = late;
    }

    /// Adds the responses for another selector.
    ///
    /// # Errors
    /// Fails if `other` was read with a different choice of resolutions. This happens if `other`
    /// used a later catalog version, in which more raw samples have expired.
    pub(crate) fn merge(&mut self, other: Self) -> Result<(), Error> {
        if self.charges.is_empty() {
            *self = other;
            return Ok(());
        }
        if self.resolutions != other.resolutions {
            let text = "raw samples expired while the query was running; retry the query";
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        self.raw.extend(other.raw);
        self.rollups.extend(other.rollups);
        self.charges.extend(other.charges);
        Ok(())
    }

    /// Returns the number of series that arrived without labels.
    pub(crate) fn known_series(&self) -> u64 {
        let sets = self.raw.iter().flat_map(|batch| &batch.columns().label_sets);
        sets.filter(|set| set.is_none()).count() as u64
    }

    /// Returns the number of series received, before merging.
    pub(crate) fn series(&self) -> u64 {
        let raw = self.raw.iter().map(ChunkBatch::len).sum::<usize>();
        (raw + self.rollups.iter().map(Vec::len).sum::<usize>()) as u64
    }

    /// Returns the total size of the encoded sample values, in bytes.
    pub(crate) fn value_bytes(&self) -> u64 {
        let rollups = self.rollups.iter().flatten().flat_map(|s| &s.chunks);
        let raw = self.raw.iter().map(|batch| batch.columns().data.len());
        raw.chain(rollups.map(|c| c.values.len())).sum::<usize>() as u64
    }
}
