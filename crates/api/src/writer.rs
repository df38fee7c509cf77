//! The writer as the routes see it: a trait that takes series.
//!
//! Series come decoded as far as they must be; whatever brings them, its
//! protocol ends before the writer, and statuses are made behind it. Next:
//! `varve-distributor` implements this.

use std::time::Duration;

use async_trait::async_trait;
use varve_model::{Error, TenantId};
use varve_wire::remote_write::RawRequest;

/// What became of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Float samples that are durable.
    pub samples: u64,
    /// Histogram samples that are durable.
    pub histograms: u64,
    /// Exemplars that are durable.
    pub exemplars: u64,
    /// What can never be written.
    pub refused: Refused,
    /// Why not all of the rest is durable. The request can be sent again as it
    /// is: what is there already does no harm.
    pub failure: Option<WriteFailure>,
}

/// What of a request is refused for good.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Refused {
    /// Samples of either kind.
    pub samples: u64,
    /// Those of them that have the time of a stored one, and another value.
    pub repeated: u64,
    /// Exemplars of series that are not refused themselves.
    pub exemplars: u64,
    /// How many of what, why, and the first few by name; empty when nothing is
    /// refused. Metadata may be, with which no sample is lost.
    pub message: String,
}

/// Why a request, or a part of it, was not written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct WriteFailure {
    /// `Unavailable`, `Timeout` and `Limited` may pass later.
    pub error: Error,
    /// When to try again.
    pub retry_after: Option<Duration>,
}

impl From<Error> for WriteFailure {
    fn from(error: Error) -> Self {
        Self { error, retry_after: None }
    }
}

impl From<WriteFailure> for Written {
    fn from(failure: WriteFailure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }
}

/// What a tenant's next request may take.
pub struct Admission {
    /// Bytes of its body as sent (setting `max_request_bytes`).
    pub max_body: u64,
    /// Bytes of its body after decompression (`max_decompressed_bytes`).
    pub max_decompressed: usize,
    /// Memory for it, given back when this is dropped.
    pub room: Box<dyn RequestRoom>,
}

/// Memory for one request while it arrives and is worked on.
pub trait RequestRoom: Send {
    /// Takes so many bytes more.
    ///
    /// # Errors
    /// `Unavailable` when there are none now.
    fn grow(&mut self, bytes: u64) -> Result<(), WriteFailure>;
}

/// Takes samples.
#[async_trait]
pub trait Writer: Send + Sync {
    /// Asked before anything of a request is kept.
    fn admit(&self, tenant: &TenantId) -> Admission;

    /// How names and labels are made of a tenant's OpenTelemetry metrics.
    fn otlp_options(&self, tenant: &TenantId) -> varve_otlp::Options {
        let _ = tenant;
        varve_otlp::Options::default()
    }

    /// Stores the series of one request. What the answer counts as written is on
    /// disk when this returns.
    async fn write(&self, tenant: TenantId, request: RawRequest) -> Written;

    /// The same of series that rules have made, which no sender is said to have brought.
    async fn write_results(&self, tenant: TenantId, request: RawRequest) -> Written {
        self.write(tenant, request).await
    }
}
