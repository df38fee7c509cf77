//! A batch that is waiting to be sent.
//!
//! Series are encoded as they are added. For a cached series, only its [`Origin`] is kept in
//! addition. The batch is decoded again only if the head requests labels.

use std::sync::Arc;

use varve_model::{Exemplar, Histogram, Labels, Metadata, TenantId};
use varve_wire::batch::{BatchEncoder, BatchError, BatchSeries, Sample, SeriesId, WriteBatch};

use crate::cache::{MetadataTag, NO_METADATA};

/// Memory of the metadata of a metric family in a decoded batch, without its text.
pub(crate) const METADATA_BYTES: usize = 2 * size_of::<(String, Metadata)>();

/// Memory of the first batch of a route before it has any content.
pub(crate) const ROUTE_BYTES: usize = size_of::<Pending>() + BatchEncoder::INITIAL_BYTES;

/// Returns the memory that a series adds to a batch, including spare capacity. The samples and the
/// label set are charged separately.
pub(crate) fn series_bytes(id: &SeriesId) -> usize {
    let decoded = size_of::<BatchSeries>() * 3 / 2;
    let content = match id {
        // A resend decodes the series.
        SeriesId::Known(_) => decoded,
        // The encoder copies the labels.
        SeriesId::New(labels) => decoded.max(labels.as_bytes().len()),
    };
    size_of::<Origin>() * 3 / 2 + content
}

/// A batch that is waiting to be sent, with the origin of each series.
pub(crate) struct Pending {
    pub(crate) encoder: BatchEncoder,
    /// One entry per series of the batch.
    pub(crate) origins: Vec<Origin>,
    /// The position and ID of each series whose cache entry is missing or has other metadata.
    uncached: Vec<(usize, SeriesId)>,
    /// Number of float and histogram samples.
    pub(crate) samples: usize,
    /// Approximate memory of the decoded batch.
    pub(crate) bytes: usize,
}

/// The link from a series in a batch back to the series in the write request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// The index of the series in the request.
    pub(crate) ordinal: u32,
    pub(crate) fingerprint: u128,
    /// The tag of the series' metadata, unless the metadata is absent or unchanged.
    pub(crate) metadata: MetadataTag,
    /// The [`crate::progress::rank`] of the series.
    pub(crate) rank: u8,
    /// Number of the series' exemplars in the batch.
    pub(crate) exemplars: u32,
}

impl Pending {
    pub(crate) fn new(tenant: TenantId) -> Self {
        let encoder = BatchEncoder::new(tenant);
        Self { encoder, origins: Vec::new(), uncached: Vec::new(), samples: 0, bytes: 0 }
    }

    #[inline]
    pub(crate) fn push(
        &mut self,
        (id, origin): (SeriesId, Origin),
        floats: &[Sample<f64>],
        histograms: &[Sample<Arc<Histogram>>],
        exemplars: &[Exemplar],
    ) {
        self.encoder.push(&id, floats, histograms, exemplars);
        self.samples += floats.len() + histograms.len();
        let exemplars: usize =
            exemplars.iter().map(|e| e.labels.as_bytes().len() + size_of_val(e)).sum();
        let histograms: usize = histograms.iter().map(|s| s.value.memory() + 24).sum();
        self.bytes += size_of::<BatchSeries>() + size_of_val(floats) + histograms + exemplars;
        if let SeriesId::New(labels) = &id {
            self.bytes += labels.as_bytes().len();
        }
        if matches!(id, SeriesId::New(_)) || origin.metadata != NO_METADATA {
            self.uncached.push((self.origins.len(), id));
        }
        self.origins.push(origin);
    }

    pub(crate) fn push_metadata(&mut self, family: &str, metadata: &Metadata) {
        self.bytes += METADATA_BYTES + family.len() + metadata.help.len() + metadata.unit.len();
        self.encoder.push_metadata(family, metadata);
    }

    /// Returns the labels of the series that are sent without a reference.
    pub(crate) fn new_series(&self) -> impl Iterator<Item = &Labels> {
        self.uncached.iter().filter_map(|(_, id)| match id {
            SeriesId::New(labels) => Some(labels),
            SeriesId::Known(_) => None,
        })
    }

    /// Returns the origin and reference of each series whose cache entry must be written. `assigned`
    /// holds the head's reference for each new series, or 0 if the series has none.
    pub(crate) fn references_to_cache<'a>(
        &'a self,
        assigned: &'a [u64],
    ) -> impl Iterator<Item = (&'a Origin, u64)> {
        let mut assigned = assigned.iter().copied();
        self.uncached.iter().filter_map(move |(position, id)| {
            let reference = match id {
                SeriesId::New(_) => assigned.next()?,
                SeriesId::Known(reference) => *reference,
            };
            (reference != 0).then(|| (&self.origins[*position], reference))
        })
    }

    /// Replaces the references of the series at the given positions with labels.
    ///
    /// # Errors
    /// Fails if the batch exceeds the limits of the format.
    pub(crate) fn set_labels(&mut self, labels: Vec<(usize, Labels)>) -> Result<(), BatchError> {
        let mut batch = WriteBatch::decode(&self.encoder.encode())?;
        for (position, labels) in labels {
            batch.series[position].id = SeriesId::New(labels);
        }
        let origins = std::mem::replace(self, Self::new(batch.tenant)).origins;
        for (series, origin) in batch.series.into_iter().zip(origins) {
            self.push((series.id, origin), &series.floats, &series.histograms, &series.exemplars);
        }
        for (family, metadata) in &batch.metadata {
            self.push_metadata(family, metadata);
        }
        Ok(())
    }
}
