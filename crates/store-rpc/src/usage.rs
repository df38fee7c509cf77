//! Builds the frames of a `Store.Usage` response, which reports stored data by label value.

use std::collections::HashMap;

use varve_block::Estimate;
use varve_wire::v1;

/// Approximate maximum size of one frame, in bytes.
const FRAME_BYTES: usize = 1 << 20;
/// Approximate size of the counts of one label value, in bytes.
const VALUE_BYTES: usize = 24;

/// A builder that sums the usage of series by label value, in frames of bounded size.
#[derive(Default)]
pub struct UsageFrames {
    full: Vec<v1::UsageFrame>,
    /// The contents of the next frame. The `value` field of each entry is empty.
    values: HashMap<String, v1::ValueUsage, foldhash::fast::RandomState>,
    bytes: usize,
}

impl UsageFrames {
    /// Adds a series that has the label value `value`. A series without a hash is only counted.
    pub fn add(&mut self, value: &str, hash: Option<u64>, estimate: Estimate) {
        if self.bytes >= FRAME_BYTES {
            let frame = self.next_frame();
            self.full.push(frame);
        }
        let usage = match self.values.get_mut(value) {
            Some(usage) => usage,
            None => {
                self.bytes += value.len() + VALUE_BYTES;
                self.values.entry(value.to_owned()).or_default()
            }
        };
        match hash {
            Some(hash) => {
                usage.series.push(hash);
                self.bytes += size_of::<u64>();
            }
            None => usage.counted_series += 1,
        }
        usage.samples += estimate.samples;
        usage.bytes += estimate.bytes;
    }

    /// Removes and returns the frames that are full.
    pub fn take_full(&mut self) -> Vec<v1::UsageFrame> {
        std::mem::take(&mut self.full)
    }

    /// Removes and returns all frames, at least one.
    pub fn take_all(&mut self) -> Vec<v1::UsageFrame> {
        let mut frames = self.take_full();
        frames.push(self.next_frame());
        frames
    }

    fn next_frame(&mut self) -> v1::UsageFrame {
        self.bytes = 0;
        let values = self.values.drain().map(|(value, usage)| v1::ValueUsage { value, ..usage });
        v1::UsageFrame { values: values.collect(), ..v1::UsageFrame::default() }
    }
}
