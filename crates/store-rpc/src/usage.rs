//! Builds the frames of a `Store.Usage` response, which reports stored data by label value.

use std::collections::BTreeMap;

use varve_block::Estimate;
use varve_model::Labels;
use varve_wire::v1;

/// Approximate maximum size of one frame, in bytes.
const FRAME_BYTES: usize = 1 << 20;

/// Groups the estimates of `all` series by the value of label `by`, and splits the result into
/// frames. Always returns at least one frame.
pub fn frames(
    by: &str,
    released_at: u64,
    all: impl IntoIterator<Item = (Labels, Estimate)>,
) -> Vec<v1::UsageFrame> {
    let (mut frames, mut bytes) = (vec![BTreeMap::new()], 0);
    for (labels, estimate) in all {
        if bytes >= FRAME_BYTES {
            frames.push(BTreeMap::new());
            bytes = 0;
        }
        let (value, last) = (labels.get(by), frames.len() - 1);
        if !frames[last].contains_key(value) {
            bytes += value.len();
            frames[last].insert(value.to_owned(), v1::ValueUsage::default());
        }
        if let Some(usage) = frames[last].get_mut(value) {
            usage.series.push(labels.hash64());
            usage.samples += estimate.samples;
            usage.bytes += estimate.bytes;
        }
        bytes += size_of::<u64>();
    }
    let frame = |values: BTreeMap<String, v1::ValueUsage>| v1::UsageFrame {
        header: Some(v1::SelectHeader { released_at }),
        values: values
            .into_iter()
            .map(|(value, usage)| v1::ValueUsage { value, ..usage })
            .collect(),
    };
    frames.into_iter().map(frame).collect()
}
