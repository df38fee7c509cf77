//! Writes any number of samples in requests of bounded size.

use varve_model::{Error, Labels, TenantId};
use varve_promql::value::Value;
use varve_service::{OutputSample, Producer, Writer, write_samples};

/// Size of the label sets at which a request is sent, in bytes.
const REQUEST_BYTES: usize = 512 << 10;

/// A writer for samples of one tenant and one timestamp.
pub(crate) struct SampleWriter<'a> {
    writer: &'a dyn Writer,
    tenant: &'a TenantId,
    time_ms: i64,
    pending: Vec<OutputSample>,
    pending_bytes: usize,
    outcome: WriteOutcome,
}

/// The samples that a [`SampleWriter`] could not write.
#[derive(Default)]
pub(crate) struct WriteOutcome {
    /// The error of the first request that failed. Later requests are not sent.
    pub(crate) failure: Option<Error>,
    /// The description of the first samples that were invalid or exceeded a limit.
    pub(crate) refusal: Option<String>,
    /// Whether a series already had a different value at the same timestamp.
    pub(crate) has_duplicates: bool,
}

impl<'a> SampleWriter<'a> {
    pub(crate) fn new(writer: &'a dyn Writer, tenant: &'a TenantId, time_ms: i64) -> Self {
        let outcome = WriteOutcome::default();
        Self { writer, tenant, time_ms, pending: Vec::new(), pending_bytes: 0, outcome }
    }

    /// Adds samples. A value of `None` is a staleness marker.
    pub(crate) async fn extend(
        &mut self,
        samples: &mut (dyn Iterator<Item = (Labels, Option<f64>)> + Send + '_),
    ) {
        while self.outcome.failure.is_none()
            && let Some((labels, value)) = samples.next()
        {
            self.pending_bytes += labels.memory();
            self.pending.push(OutputSample::new(labels, value.map(Value::Float)));
            if self.pending_bytes >= REQUEST_BYTES {
                self.flush().await;
            }
        }
    }

    /// Writes the remaining samples. All samples are durable unless the outcome reports otherwise.
    pub(crate) async fn finish(mut self) -> WriteOutcome {
        self.flush().await;
        self.outcome
    }

    async fn flush(&mut self) {
        let samples = std::mem::take(&mut self.pending);
        self.pending_bytes = 0;
        match write_samples(self.writer, Producer::Pushgateway, self.tenant, samples, self.time_ms)
            .await
        {
            Ok(refused) => {
                self.outcome.has_duplicates |= refused.duplicates > 0;
                if refused.samples > refused.duplicates {
                    self.outcome.refusal.get_or_insert(refused.message);
                }
            }
            Err(error) => self.outcome.failure = Some(error),
        }
    }
}

impl WriteOutcome {
    /// Returns the failure or the refusal as an error. Duplicates are not an error.
    pub(crate) fn into_result(self) -> Result<(), Error> {
        self.failure.or(self.refusal.map(Error::invalid)).map_or(Ok(()), Err)
    }
}
