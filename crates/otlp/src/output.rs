//! The converted series of a request, and the limits on their size.
//!
//! A conversion can multiply its input: each bucket of a histogram becomes a series, and each series
//! repeats the attributes of its data point and resource.

use varve_model::{Error, Exemplar, Metadata, RequestMemory, Series};
use varve_wire::prompb::{RequestV2, v2};

/// The size that counts for each copied label in addition to its text, in bytes.
pub(crate) const LABEL_OVERHEAD: usize = 8;

/// A builder of a write request that charges its memory.
pub(crate) struct Output<'a> {
    request: RequestV2,
    memory: &'a RequestMemory,
    /// Number of bytes that the conversion has copied or hashed.
    processed: usize,
}

impl<'a> Output<'a> {
    pub(crate) fn new(memory: &'a RequestMemory) -> Self {
        Self { request: RequestV2::new(), memory, processed: 0 }
    }

    /// Counts `bytes` that the conversion copies or hashes.
    ///
    /// Repeated strings are stored once, so charges alone would not limit the CPU time. The total is
    /// therefore limited like the memory of the request.
    pub(crate) fn process(&mut self, bytes: usize) -> Result<(), Error> {
        self.processed = self.processed.saturating_add(bytes);
        self.memory.check_limit(self.processed)
    }

    /// Adds a series with its exemplars and metadata.
    pub(crate) fn push(
        &mut self,
        series: &Series,
        exemplars: &[Exemplar],
        metadata: &Metadata,
    ) -> Result<(), Error> {
        self.process(series.labels.as_bytes().len() + metadata.help.len() + metadata.unit.len())?;
        let before = self.request.memory();
        self.request.push(series, exemplars, Some(metadata));
        self.memory.charge(self.request.memory() - before)
    }

    pub(crate) fn finish(self) -> v2::Request {
        self.request.finish()
    }
}
