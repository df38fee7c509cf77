//! A source of series: an ingester or a store-gateway, in this process or another one.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tonic::Status;
use varve_block::SourceId;
use varve_cluster::{Address, Channel};
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::store_client::StoreClient;

use varve_store_rpc::frames::read_frame;
use varve_store_rpc::in_process::{InProcessSource, LabelsRequest, SelectPart};

/// The ingester or store-gateway that a call is sent to.
pub(crate) struct Peer {
    /// The gRPC client.
    pub client: StoreClient<Channel>,
    /// Direct access to the source, if it runs in this process.
    pub in_process: Option<Arc<dyn InProcessSource>>,
    /// The timeout for each response or frame.
    pub call_timeout: CallTimeout,
    /// See [`Target::blocks`].
    pub blocks: Vec<SourceId>,
}

/// The destination of a call.
pub(crate) struct Target<'a> {
    pub address: &'a Address,
    /// The blocks that a store-gateway must read. Empty for an ingester.
    pub blocks: Vec<SourceId>,
}

impl Target<'_> {
    /// Returns the role of the destination, as a metric label.
    pub(crate) fn role(&self) -> &'static str {
        if self.blocks.is_empty() { "ingester" } else { "store_gateway" }
    }
}

impl fmt::Display for Target<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.role().replace('_', "-"), self.address)
    }
}

/// The timeout for a call's response, or for the next frame of a streamed response. The time that
/// the reader spends between frames does not count.
#[derive(Clone, Copy)]
pub(crate) struct CallTimeout(pub Duration);

impl CallTimeout {
    /// Awaits `response`. Fails with `Unavailable` on timeout.
    pub(crate) async fn wait<T>(
        self,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::time::timeout(self.0, response).await.unwrap_or_else(|_| {
            let text =
                format!("no response within {:?} (setting querier.reads.call_timeout)", self.0);
            Err(Error::new(ErrorKind::Unavailable, text))
        })
    }
}

impl Peer {
    /// Requests one page of label names or values.
    pub(crate) async fn labels(
        mut self,
        request: LabelsRequest,
    ) -> Result<v1::LabelsResponse, Error> {
        let response = match (self.in_process, request) {
            (Some(in_process), request) => in_process.labels(request).await,
            (None, LabelsRequest::Names(request)) => self.client.label_names(request).await,
            (None, LabelsRequest::Values(request)) => self.client.label_values(request).await,
        };
        Ok(response.map_err(|s| varve_wire::status::error("labels", &s))?.into_inner())
    }

    /// Starts a request for label sets and returns the frames of the response.
    pub(crate) async fn series(
        mut self,
        request: v1::SeriesRequest,
    ) -> Result<BoxStream<'static, Result<v1::SeriesFrame, Error>>, Error> {
        let failed = |s: Status| varve_wire::status::error("series", &s);
        let frames = match self.in_process {
            Some(in_process) => in_process.label_sets(request).await.map_err(failed)?,
            None => self.client.series(request).await.map_err(failed)?.into_inner().boxed(),
        };
        Ok(frames.map_err(failed).boxed())
    }

    /// Starts a select and returns the response as a stream of `SelectPart`s.
    pub(crate) async fn select(
        mut self,
        request: v1::SelectRequest,
    ) -> Result<BoxStream<'static, Result<SelectPart, Error>>, Error> {
        let failed = |s: Status| varve_wire::status::error("select", &s);
        if let Some(in_process) = self.in_process {
            let parts = in_process.select(request).await.map_err(failed)?;
            return Ok(parts.map_err(failed).boxed());
        }
        let hash_range = request.scope.as_ref().and_then(|scope| scope.hash_range);
        let frames = self.client.select(request).await.map_err(failed)?.into_inner();
        let parts = frames.map(move |frame| {
            let frame = frame.map_err(failed)?;
            if frame.hash_range != hash_range {
                let text = "select: the response does not confirm the requested hash range; the \
                            node may be running an older version";
                return Err(Error::new(ErrorKind::Internal, text));
            }
            read_frame(frame)
        });
        Ok(parts.boxed())
    }
}
