//! The in-process source: the ingester and store-gateway of the querier's own
//! process, whose series are taken as they are, without a wire between
//! (decision 12). Other processes answer in [`frames`].
//!
//! [`frames`]: crate::frames

use futures::stream::BoxStream;
use tonic::{Request, Response, Status, async_trait};
use varve_block::{EncodedRollup, EncodedSeries};
use varve_wire::v1;
use varve_wire::v1::store_server::Store;

/// About how many bytes a part may hold before the next one is begun. One
/// series is never split, so a part can be larger by one series.
pub const PART_BYTES: usize = 1 << 20;

/// A part of the answer to a select: whole series, still coded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SelectPart {
    /// Of a head: the version to which it last released data; otherwise 0.
    pub released_at: u64,
    /// Series with raw samples.
    pub series: Vec<EncodedSeries>,
    /// Series with rollups.
    pub rollups: Vec<EncodedRollup>,
}

impl SelectPart {
    /// Whether it has no series.
    pub fn is_empty(&self) -> bool {
        self.series.is_empty() && self.rollups.is_empty()
    }

    /// Bytes of memory behind its series.
    pub fn memory(&self) -> usize {
        let series = self.series.iter().map(EncodedSeries::memory).sum::<usize>();
        series + self.rollups.iter().map(EncodedRollup::memory).sum::<usize>()
    }
}

/// The answer to a select.
pub type PartStream = BoxStream<'static, Result<SelectPart, Status>>;

/// A source of series within this process.
#[async_trait]
pub trait InProcessSource: InProcessLabels {
    /// What the call `Store.Select` answers; of a head at least one part, which
    /// says what was released.
    ///
    /// # Errors
    /// As the call: here when the read cannot begin, in place of a part when
    /// it cannot go on.
    async fn select(&self, request: v1::SelectRequest) -> Result<PartStream, Status>;
}

/// A question for label names or values.
#[derive(Debug)]
pub enum LabelsRequest {
    /// That of `Store.LabelNames`.
    Names(v1::LabelNamesRequest),
    /// That of `Store.LabelValues`.
    Values(v1::LabelValuesRequest),
}

/// A source of label names and values within this process: any `Store`, called directly.
#[async_trait]
pub trait InProcessLabels: Send + Sync {
    /// What the call answers.
    ///
    /// # Errors
    /// As the call.
    async fn labels(&self, request: LabelsRequest) -> Result<Response<v1::LabelsResponse>, Status>;
}

#[async_trait]
impl<T: Store> InProcessLabels for T {
    async fn labels(&self, request: LabelsRequest) -> Result<Response<v1::LabelsResponse>, Status> {
        match request {
            LabelsRequest::Names(request) => self.label_names(Request::new(request)).await,
            LabelsRequest::Values(request) => self.label_values(Request::new(request)).await,
        }
    }
}

/// Gathers series into parts of about [`PART_BYTES`].
#[derive(Debug)]
pub struct PartBuilder {
    part: SelectPart,
    bytes: usize,
    /// No part was given out yet.
    first: bool,
}

impl PartBuilder {
    /// A builder of parts that all say so.
    pub fn new(released_at: u64) -> Self {
        Self { part: SelectPart { released_at, ..SelectPart::default() }, bytes: 0, first: true }
    }

    /// Adds one series; returns a part when it is full.
    pub fn push(&mut self, series: EncodedSeries) -> Option<SelectPart> {
        self.bytes += series.memory();
        self.part.series.push(series);
        (self.bytes >= PART_BYTES).then(|| self.flush())
    }

    /// Adds the rollups of one series; returns a part when it is full.
    pub fn push_rollup(&mut self, series: EncodedRollup) -> Option<SelectPart> {
        self.bytes += series.memory();
        self.part.rollups.push(series);
        (self.bytes >= PART_BYTES).then(|| self.flush())
    }

    /// The last part; also when there was no series at all.
    pub fn finish(mut self) -> Option<SelectPart> {
        (self.first || !self.part.is_empty()).then(|| self.flush())
    }

    fn flush(&mut self) -> SelectPart {
        (self.bytes, self.first) = (0, false);
        let released_at = self.part.released_at;
        let next = SelectPart { released_at, ..SelectPart::default() };
        std::mem::replace(&mut self.part, next)
    }
}

#[cfg(test)]
mod tests {
    use varve_model::Labels;

    use super::*;

    #[test]
    fn parts_are_bounded_and_an_empty_answer_still_has_one() {
        let mut builder = PartBuilder::new(3);
        let labels = Labels::from_pairs([("a", "x".repeat(1000))]).expect("valid");
        let one = || EncodedSeries { labels: labels.clone(), chunks: Vec::new() };
        let all: Vec<SelectPart> = (0..3000).filter_map(|_| builder.push(one())).collect();
        let last = builder.finish().expect("is the rest");
        assert!(all.len() >= 2 && all.iter().chain([&last]).all(|p| p.released_at == 3));
        let bytes = |p: &SelectPart| p.series.iter().map(EncodedSeries::memory).sum::<usize>();
        assert!(all.iter().all(|p| (PART_BYTES..PART_BYTES + 2000).contains(&bytes(p))));
        let count: usize = all.iter().chain([&last]).map(|p| p.series.len()).sum();
        assert_eq!(count, 3000);

        let empty = PartBuilder::new(4).finish().expect("says what was released");
        assert_eq!(empty, SelectPart { released_at: 4, ..SelectPart::default() });
    }
}
