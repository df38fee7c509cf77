//! The `SAMPLES` response type: one snappy-compressed message with all samples.
//!
//! The message is built series by series, and every copy of it counts against the query's memory
//! budget.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use futures::{StreamExt, stream};
use http::HeaderValue;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_runtime::cpu::CpuShare;
use varve_service::{SamplesQuery, SeriesStream};
use varve_wire::remote_read::{self, Samples};

use super::buffer::Buffer;
use crate::response::envelope::{ApiError, with_coverage};
use crate::response::offload::offload;
use crate::response::streaming::holding_memory;
use crate::state::QueryState;

/// Size of a chunk of the response body, in bytes.
const CHUNK_SIZE: usize = 64 << 10;
/// Number of samples after which the encoding of a result yields to other responses.
const SAMPLES_PER_YIELD: u64 = 1 << 16;

pub(super) async fn respond(
    state: &QueryState,
    tenant: TenantId,
    queries: Vec<SamplesQuery>,
) -> Result<Response, ApiError> {
    let limit = state.querier.read_limits().max_samples;
    let mut all: Option<(Buffer, Arc<dyn MemoryBudget>)> = None;
    let (mut coverage, mut is_complete) = (None, true);
    for query in queries {
        let mut series = state.querier.read(tenant.clone(), query).await?;
        // The response has one coverage header: the first that reports missing data, or else the last.
        if is_complete {
            coverage = Some(std::mem::take(&mut series.coverage));
            is_complete = series.omissions.is_complete();
        }
        let budget = Arc::clone(&series.budget);
        let result = offload(&CpuShare::of(tenant.as_str()), result(series, limit)).await?;
        let (response, _) = match &mut all {
            Some(all) => all,
            None => all.insert((Buffer::new(&budget)?, budget)),
        };
        response.reserve(result.bytes.len() + remote_read::MAX_HEADER)?;
        remote_read::put_result(&result.bytes, &mut response.bytes);
    }
    let mut response = match all {
        Some((plain, budget)) => {
            holding_memory(Response::new(compressed_body(plain, &budget).await?), budget)
        }
        // An empty snappy block.
        None => Response::new(Body::from(vec![0_u8])),
    };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    headers.insert(CONTENT_ENCODING, HeaderValue::from_static("snappy"));
    Ok(with_coverage(response, coverage))
}

/// Encodes one `QueryResult` message.
async fn result(mut series: SeriesStream, limit: u64) -> Result<Buffer, ApiError> {
    let mut out = Buffer::new(&series.budget)?;
    let (mut samples, mut next_yield) = (0, SAMPLES_PER_YIELD);
    while let Some(batch) = series.batches.next().await {
        if samples >= next_yield {
            next_yield = samples + SAMPLES_PER_YIELD;
            tokio::task::yield_now().await;
        }
        for one in &batch?.series {
            samples += one.len() as u64;
            if samples > limit {
                return Err(ApiError::bad_data(format!(
                    "exceeded sample limit ({limit}) (setting querier.remote_read_max_samples)"
                )));
            }
            // Building the message copies the series.
            let _copy = Reservation::new(&series.budget, one.memory()).map_err(Error::from)?;
            let message = Samples::new(one);
            out.reserve(message.max_len())?;
            message.put(&mut out.bytes);
        }
    }
    Ok(out)
}

async fn compressed_body(plain: Buffer, budget: &Arc<dyn MemoryBudget>) -> Result<Body, ApiError> {
    let max_len = remote_read::max_compressed_len(plain.bytes.len());
    let reserved = Reservation::new(budget, max_len).map_err(Error::from)?;
    let bytes = varve_runtime::spawn_blocking(move || {
        let (plain, _reservation) = plain.into_parts();
        remote_read::compress(&plain)
    });
    let failed = |cause: String| {
        Error::new(ErrorKind::Internal, format!("failed to compress remote read response: {cause}"))
    };
    let bytes = bytes.await.map_err(|e| failed(e.to_string()))?;
    let bytes = Bytes::from(bytes.map_err(|e| failed(e.to_string()))?);
    let chunks = stream::unfold((bytes, reserved), |(mut rest, reserved)| async move {
        let chunk = rest.split_to(rest.len().min(CHUNK_SIZE));
        (!chunk.is_empty()).then_some((Ok::<_, std::io::Error>(chunk), (rest, reserved)))
    });
    Ok(Body::from_stream(chunks))
}
