//! Direct reads from an ingester or store-gateway that runs in the querier's own process. Series
//! are passed by value, without protobuf encoding (design decision 12). Sources in other processes
//! send [`frames`] instead.
//!
//! [`frames`]: crate::frames

use futures::stream::{BoxStream, StreamExt};
use tonic::{Request, Response, Status, async_trait};
use varve_block::{EncodedRollup, EncodedSeries};
use varve_wire::v1;
use varve_wire::v1::store_server::Store;

/// Target size of a `SelectPart`, in bytes. A series is never split, so a part can exceed the
/// target by the size of one series.
pub const PART_BYTES: usize = 1 << 20;

/// One part of a select response: whole series, with their chunks still encoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SelectPart {
    /// A catalog version that contains every sample released from the head. 0 if the source is not
    /// a head.
    pub released_at: u64,
    /// Series with raw samples.
    pub series: Vec<EncodedSeries>,
    /// Series with rollups.
    pub rollups: Vec<EncodedRollup>,
}

impl SelectPart {
    /// Returns whether the part has no series.
    pub fn is_empty(&self) -> bool {
        self.series.is_empty() && self.rollups.is_empty()
    }

    /// Returns the memory used by the part's series, in bytes.
    pub fn memory(&self) -> usize {
        let series = self.series.iter().map(EncodedSeries::memory).sum::<usize>();
        series + self.rollups.iter().map(EncodedRollup::memory).sum::<usize>()
    }
}

/// The response to a select, as a stream of parts.
pub type PartStream = BoxStream<'static, Result<SelectPart, Status>>;

/// A source of series within this process.
#[async_trait]
pub trait InProcessSource: InProcessLabels {
    /// Runs the equivalent of `Store.Select`. A head always returns at least one part, which
    /// carries its `released_at`.
    ///
    /// # Errors
    /// The same errors as the gRPC call. They are returned directly if the read cannot start, and
    /// as a stream item if it fails later.
    async fn select(&self, request: v1::SelectRequest) -> Result<PartStream, Status>;
}

/// A request for label names or label values.
#[derive(Debug)]
pub enum LabelsRequest {
    /// A `Store.LabelNames` request.
    Names(v1::LabelNamesRequest),
    /// A `Store.LabelValues` request.
    Values(v1::LabelValuesRequest),
}

/// The response to a request for label sets, as a stream of frames.
pub type SeriesStream = BoxStream<'static, Result<v1::SeriesFrame, Status>>;

/// A source of label sets, names and values within this process. Every `Store` implements it with
/// direct calls.
#[async_trait]
pub trait InProcessLabels: Send + Sync {
    /// Returns one page of label names or values.
    ///
    /// # Errors
    /// The same errors as the gRPC call.
    async fn labels(&self, request: LabelsRequest) -> Result<Response<v1::LabelsResponse>, Status>;

    /// Runs the equivalent of `Store.Series`.
    ///
    /// # Errors
    /// The same errors as the gRPC call.
    async fn label_sets(&self, request: v1::SeriesRequest) -> Result<SeriesStream, Status>;
}

#[async_trait]
impl<T: Store> InProcessLabels for T {
    async fn labels(&self, request: LabelsRequest) -> Result<Response<v1::LabelsResponse>, Status> {
        match request {
            LabelsRequest::Names(request) => self.label_names(Request::new(request)).await,
            LabelsRequest::Values(request) => self.label_values(Request::new(request)).await,
        }
    }

    async fn label_sets(&self, request: v1::SeriesRequest) -> Result<SeriesStream, Status> {
        Ok(self.series(Request::new(request)).await?.into_inner().boxed())
    }
}

/// Collects series into parts of about [`PART_BYTES`].
#[derive(Debug)]
pub struct PartBuilder {
    part: SelectPart,
    bytes: usize,
    /// Whether no part has been returned yet.
    first: bool,
}

impl PartBuilder {
    /// Creates a builder whose parts all carry `released_at`.
    pub fn new(released_at: u64) -> Self {
        Self { part: SelectPart { released_at, ..SelectPart::default() }, bytes: 0, first: true }
    }

    /// Adds one series. Returns the current part if it is now full.
    pub fn push(&mut self, series: EncodedSeries) -> Option<SelectPart> {
        self.bytes += series.memory();
        self.part.series.push(series);
        (self.bytes >= PART_BYTES).then(|| self.flush())
    }

    /// Adds the rollups of one series. Returns the current part if it is now full.
    pub fn push_rollup(&mut self, series: EncodedRollup) -> Option<SelectPart> {
        self.bytes += series.memory();
        self.part.rollups.push(series);
        (self.bytes >= PART_BYTES).then(|| self.flush())
    }

    /// Returns the remaining series as the last part. If no series was ever added, returns one
    /// empty part.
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
    fn parts_are_bounded_and_empty_response_has_one_part() {
        let mut builder = PartBuilder::new(3);
        let labels = Labels::from_pairs([("a", "x".repeat(1000))]).expect("valid");
        let one = || EncodedSeries { labels: labels.clone(), chunks: Vec::new() };
        let all: Vec<SelectPart> = (0..3000).filter_map(|_| builder.push(one())).collect();
        let last = builder.finish().expect("the remaining series form a last part");
        assert!(all.len() >= 2 && all.iter().chain([&last]).all(|p| p.released_at == 3));
        let bytes = |p: &SelectPart| p.series.iter().map(EncodedSeries::memory).sum::<usize>();
        assert!(all.iter().all(|p| (PART_BYTES..PART_BYTES + 2000).contains(&bytes(p))));
        let count: usize = all.iter().chain([&last]).map(|p| p.series.len()).sum();
        assert_eq!(count, 3000);

        let empty = PartBuilder::new(4).finish().expect("an empty part still carries released_at");
        assert_eq!(empty, SelectPart { released_at: 4, ..SelectPart::default() });
    }
}
