//! The [`Writer`] trait with its request and result types.
//!
//! The trait is independent of the ingestion protocol. Callers pass series that are decoded only as
//! far as necessary, and map the result to the status codes of their protocol.

use std::time::Duration;

use async_trait::async_trait;
use varve_model::{Deletion, Error, ErrorKind, RequestMemory, TenantId};
use varve_wire::remote_write::RawRequest;

/// The outcome of a write request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteResult {
    /// Number of float samples written durably.
    pub samples: u64,
    /// Number of histogram samples written durably.
    pub histograms: u64,
    /// Number of exemplars written durably.
    pub exemplars: u64,
    /// Data that was refused permanently and must not be retried.
    pub refused: RefusalSummary,
    /// The error that prevented data from being written, other than a permanent refusal. Writes are
    /// idempotent, so the whole request can be retried.
    pub failure: Option<WriteFailure>,
}

/// Counts and reasons for the data of a write request that was refused permanently.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusalSummary {
    /// Number of refused float and histogram samples.
    pub samples: u64,
    /// Number of refused samples that have the timestamp of a stored sample but a different value.
    /// Included in `samples`.
    pub duplicates: u64,
    /// Number of refused exemplars.
    pub exemplars: u64,
    /// Human-readable counts, reasons and the first few examples. Empty if nothing was refused.
    /// Refused metadata is reported here even though no sample is lost.
    pub message: String,
}

/// An error that prevented all or part of a write request from being written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}")]
pub struct WriteFailure {
    /// The cause. The kinds `Unavailable`, `Timeout` and `Limited` are retryable.
    pub error: Error,
    /// Suggested delay before a retry.
    pub retry_after: Option<Duration>,
}

impl From<Error> for WriteFailure {
    fn from(error: Error) -> Self {
        Self { error, retry_after: None }
    }
}

impl From<WriteFailure> for WriteResult {
    fn from(failure: WriteFailure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }
}

/// The size limits and the memory reservation for one write request.
pub struct Admission {
    /// Maximum size of the body as sent, in bytes (the `max_request_bytes` limit).
    pub max_body: u64,
    /// Maximum size of the decompressed body, in bytes (the `max_decompressed_bytes` limit).
    pub max_decompressed: usize,
    /// The account for the body and everything that is decoded from it.
    pub memory: RequestMemory,
    /// Suggested delay before a retry if the process has too little memory.
    pub retry_after: Duration,
}

impl Admission {
    /// Converts an error to a failure, with a retry delay if the error is retryable.
    pub fn failure(&self, error: Error) -> WriteFailure {
        WriteFailure { retry_after: error.kind.is_retryable().then_some(self.retry_after), error }
    }
}

impl Default for Admission {
    /// Returns an admission without limits.
    fn default() -> Self {
        Self {
            max_body: u64::MAX,
            max_decompressed: usize::MAX,
            memory: RequestMemory::default(),
            retry_after: Duration::from_secs(1),
        }
    }
}

/// The part of Varve that has produced the series of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Producer {
    /// The ruler. Its results have a reserve beyond the tenant's limits, which senders cannot use.
    Ruler,
    /// The Pushgateway API.
    Pushgateway,
}

/// The write path: validates and stores samples.
#[async_trait]
pub trait Writer: Send + Sync {
    /// Returns the limits and an empty memory reservation for a request. Call this before buffering
    /// any of the body.
    fn admit(&self, tenant: &TenantId) -> Admission;

    /// Returns the tenant's options for translating OpenTelemetry metrics to names and labels.
    fn otlp_options(&self, tenant: &TenantId) -> varve_otlp::Options {
        let _ = tenant;
        varve_otlp::Options::default()
    }

    /// Returns the conditions under which the tenant may send OTLP metrics with delta temporality.
    fn otlp_deltas(&self, tenant: &TenantId) -> varve_otlp::DeltaPolicy {
        let _ = tenant;
        varve_otlp::DeltaPolicy::Disabled
    }

    /// Stores the series of one request. Everything that the result counts as written is durable on
    /// return.
    async fn write(&self, tenant: TenantId, request: RawRequest) -> WriteResult;

    /// Stores samples that a sender had failed to deliver, except for those that are `deleted`. Unlike
    /// [`Writer::write`], this does not count as the sender's progress, and yields to live writes at the
    /// rate limit.
    async fn repair(
        &self,
        tenant: TenantId,
        request: RawRequest,
        deleted: &[Deletion],
    ) -> WriteResult {
        let _ = (request, deleted);
        let text = format!("this writer cannot repair the gaps of tenant {tenant}");
        WriteFailure::from(Error::new(ErrorKind::NotFound, text)).into()
    }

    /// Stores series that Varve itself produced. Unlike [`Writer::write`], this does not attribute
    /// them to a sender.
    async fn write_results(
        &self,
        tenant: TenantId,
        request: RawRequest,
        producer: Producer,
    ) -> WriteResult {
        let _ = producer;
        self.write(tenant, request).await
    }
}
