//! Direct reads from an ingester or store-gateway that runs in the querier's own process. Series
//! are passed by value, without protobuf encoding (docs/design/queries.md). Sources in other
//! processes send [`frames`] instead.
//!
//! [`frames`]: crate::frames

use futures::stream::{BoxStream, StreamExt};
use tonic::{Request, Response, Status, async_trait};
use varve_block::{ChunkBatch, EncodedRollup};
use varve_wire::v1;
use varve_wire::v1::store_server::Store;

/// One part of a select response: whole series, with their chunks still encoded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SelectPart {
    /// A catalog version that contains every sample released from the head. 0 if the source is not
    /// a head.
    pub released_at: u64,
    /// Series with raw samples.
    pub batch: ChunkBatch,
    /// Series with rollups.
    pub rollups: Vec<EncodedRollup>,
}

impl SelectPart {
    /// Returns the memory used by the part's series, in bytes.
    pub fn memory(&self) -> usize {
        self.batch.memory() + self.rollups.iter().map(EncodedRollup::memory).sum::<usize>()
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
