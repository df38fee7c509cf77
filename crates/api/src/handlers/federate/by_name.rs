//! Reorders a stream of series by metric name.
//!
//! Series arrive sorted by labels, and `__name__` is almost always the first label. A series with a
//! label that sorts earlier, such as an uppercase one, arrives before all others regardless of its
//! name. Such series are buffered until the stream reaches their name.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{Error, METRIC_NAME};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{InstantSample, Value};

pub(super) struct ByName {
    buffered: BTreeMap<String, Vec<InstantSample>>,
    reserved: Reservation,
}

impl ByName {
    pub(super) fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, Error> {
        Ok(Self { buffered: BTreeMap::new(), reserved: Reservation::new(budget, 0)? })
    }

    /// Consumes the next sample and returns the samples that can now be emitted, in order.
    pub(super) fn next(&mut self, sample: InstantSample) -> Result<Vec<InstantSample>, Error> {
        let name = sample.labels.metric_name();
        if sample.labels.iter().next().is_some_and(|(first, _)| first != METRIC_NAME) {
            self.reserved.grow(memory(&sample))?;
            self.buffered.entry(name.to_owned()).or_default().push(sample);
            return Ok(Vec::new());
        }
        let mut ready = Vec::new();
        while let Some(first) = self.buffered.first_entry().filter(|e| **e.key() <= *name) {
            ready.extend(first.remove());
        }
        ready.push(sample);
        Ok(ready)
    }

    /// Returns the samples that are still buffered at the end of the stream.
    pub(super) fn rest(self) -> impl Iterator<Item = InstantSample> {
        self.buffered.into_values().flatten()
    }
}

fn memory(sample: &InstantSample) -> usize {
    let histogram = match &sample.value {
        Value::Float(_) => 0,
        Value::Histogram(h) => h.memory(),
    };
    2 * size_of::<InstantSample>() + sample.labels.memory() + histogram
}
