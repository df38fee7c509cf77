//! A source of series: an ingester or a store-gateway, in another process or in
//! this one.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use tonic::Status;
use varve_cluster::Channel;
use varve_model::{Error, ErrorKind};
use varve_wire::v1;
use varve_wire::v1::store_client::StoreClient;

use varve_store_rpc::frames::read_frame;
use varve_store_rpc::in_process::{InProcessSource, LabelsRequest, SelectPart};

/// Whom a question goes to.
pub(crate) struct Peer {
    /// Its calls.
    pub client: StoreClient<Channel>,
    /// What it holds, when that is in this process.
    pub near: Option<Arc<dyn InProcessSource>>,
    /// How long it is waited for.
    pub patience: CallTimeout,
}

/// How long a call may leave its reader waiting: for the answer, or for the
/// next frame of one. What the reader does meanwhile does not count.
#[derive(Clone, Copy)]
pub(crate) struct CallTimeout(pub Duration);

impl CallTimeout {
    /// Waits.
    pub(crate) async fn wait<T>(
        self,
        answer: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::time::timeout(self.0, answer).await.unwrap_or_else(|_| {
            let text =
                format!("no answer within {:?} (setting querier.reads.call_timeout)", self.0);
            Err(Error::new(ErrorKind::Unavailable, text))
        })
    }
}

impl Peer {
    /// Asks for a page of label names or values.
    pub(crate) async fn labels(
        mut self,
        request: LabelsRequest,
    ) -> Result<v1::LabelsResponse, Error> {
        let answer = match (self.near, request) {
            (Some(near), request) => near.labels(request).await,
            (None, LabelsRequest::Names(request)) => self.client.label_names(request).await,
            (None, LabelsRequest::Values(request)) => self.client.label_values(request).await,
        };
        Ok(answer.map_err(|s| varve_wire::status::error("labels", &s))?.into_inner())
    }

    /// Streams the answer to a select.
    pub(crate) async fn select(
        mut self,
        request: v1::SelectRequest,
    ) -> Result<BoxStream<'static, Result<SelectPart, Error>>, Error> {
        let failed = |s: Status| varve_wire::status::error("select", &s);
        if let Some(near) = self.near {
            let parts = near.select(request).await.map_err(failed)?;
            return Ok(parts.map_err(failed).boxed());
        }
        let frames = self.client.select(request).await.map_err(failed)?.into_inner();
        let parts = frames.map(move |frame| read_frame(frame.map_err(failed)?));
        Ok(parts.boxed())
    }
}
