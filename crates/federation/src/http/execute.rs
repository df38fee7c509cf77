//! Calls `/api/v1/execute` of a Varve cluster.

use std::time::Duration;

use tokio::time::Instant;
use varve_promql::engine::Query;
use varve_promql::source::Reservation;

use super::HttpClient;
use crate::client::{Failure, unavailable};
use crate::execute::encode_parts;
use crate::{Evaluator, Origin};

/// Time for which a cluster that has declined a request gets no further one. It may be upgraded.
pub(super) const DECLINED_RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl HttpClient {
    /// Returns the response body for `parts`, or `None` if the cluster has another engine.
    pub(super) async fn execute_parts(
        &self,
        origin: &Origin,
        parts: &[Query],
        evaluator: &Evaluator,
        timeout: Duration,
    ) -> Result<Option<(Vec<u8>, Reservation)>, Failure> {
        let Some(first) = parts.first() else { return Ok(None) };
        let form = [
            ("query", &*first.text),
            ("language", &evaluator.engine.options().language_fingerprint()),
            ("timeout", &format!("{}ms", timeout.as_millis())),
            ("parts", &encode_parts(parts)),
        ];
        let request = self.client().post(format!("{}/api/v1/execute", self.base)).form(&form);
        let mut response = match self.send(request, origin).await {
            Err(Failure::Unsupported(_)) => {
                *self.declined_at.lock() = Some(Instant::now());
                return Ok(None);
            }
            response => response?,
        };
        let (mut body, mut reserved) = (Vec::new(), Reservation::new(&evaluator.budget, 0)?);
        while let Some(fragment) = response.chunk().await.map_err(unavailable)? {
            reserved.grow(fragment.len())?;
            body.extend_from_slice(&fragment);
        }
        Ok(Some((body, reserved)))
    }
}
