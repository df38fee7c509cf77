//! Streams a success response whose data is a list.
//!
//! The list is rendered in chunks as the client reads it, possibly while the querier is still
//! producing items. The status is sent with the first chunk. A later error aborts the connection,
//! so a client cannot mistake a partial list for a complete one.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use futures::{FutureExt, StreamExt, stream};
use http::StatusCode;
use varve_model::Error;
use varve_promql::source::Reservation;
use varve_service::{Batches, QueryResponse};

use crate::response::envelope::{ApiError, SUCCESS_PREFIX, json, push_end, with_coverage};
use crate::response::streaming::{MAX_SMALL_BODY, holding_memory};

/// Warning for a result that was cut off at `limit`.
pub(crate) const TRUNCATED: &str = "results truncated due to limit";

/// Target size of a chunk, in bytes. A chunk is sent early if the next batch is not ready.
const CHUNK_SIZE: usize = 64 << 10;
/// Initial capacity of a chunk of a long list, which leaves space for the last item.
const CHUNK_CAPACITY: usize = 80 << 10;

/// Streams a list that is already in memory. `wrapper` is the JSON text before and after the list.
pub(crate) async fn stream_list<T: Send + 'static>(
    result: QueryResponse<Vec<T>>,
    wrapper: (&str, &str),
    push: impl FnMut(&mut String, &T) + Send + 'static,
) -> Result<Response, ApiError> {
    let (items, rest) = result.split();
    List::new(items, stream::empty().boxed(), rest, wrapper, push).into_response().await
}

/// Streams a list from batches, truncated to `limit` items. 0 means no limit.
pub(crate) async fn stream_batches<T: Send + 'static>(
    result: QueryResponse<Batches<T>>,
    limit: usize,
    push: impl FnMut(&mut String, &T) + Send + 'static,
) -> Result<Response, ApiError> {
    let (batches, rest) = result.split();
    let mut list = List::new(Vec::new(), batches, rest, ("", ""), push);
    list.remaining = if limit == 0 { usize::MAX } else { limit };
    list.into_response().await
}

/// Streams a list from batches as `{"data":[...]}`, without the `status` field.
pub(crate) async fn stream_bare_batches<T: Send + 'static>(
    result: QueryResponse<Batches<T>>,
    push: impl FnMut(&mut String, &T) + Send + 'static,
) -> Result<Response, ApiError> {
    let (batches, rest) = result.split();
    let list = List::new(Vec::new(), batches, rest, ("", ""), push);
    List { text: "{\"data\":[".to_owned(), ..list }.into_response().await
}

/// A function that appends one item as JSON.
type Push<T> = Box<dyn FnMut(&mut String, &T) + Send>;

/// A list that is being rendered.
struct List<T> {
    text: String,
    items: std::vec::IntoIter<T>,
    batches: Batches<T>,
    push: Push<T>,
    first: bool,
    /// Number of items remaining before the limit.
    remaining: usize,
    /// The closing text and annotations. `None` once they have been rendered.
    end: Option<QueryResponse<String>>,
    /// The reservation for the items in `items`.
    reserved: Option<Arc<Reservation>>,
}

impl<T: Send + 'static> List<T> {
    fn new(
        items: Vec<T>,
        batches: Batches<T>,
        rest: QueryResponse<()>,
        wrapper: (&str, &str),
        push: impl FnMut(&mut String, &T) + Send + 'static,
    ) -> Self {
        Self {
            text: [SUCCESS_PREFIX, wrapper.0, "["].concat(),
            items: items.into_iter(),
            batches,
            push: Box::new(push),
            first: true,
            remaining: usize::MAX,
            reserved: rest.reservation.clone(),
            end: Some(rest.with_value(format!("]{}", wrapper.1))),
        }
    }

    async fn into_response(mut self) -> Result<Response, ApiError> {
        let coverage = self.end.as_mut().and_then(|end| end.coverage.take());
        // A single item of a large result can take long to render, so it is left to the body.
        let first = match self.is_large() {
            true => std::mem::take(&mut self.text),
            false => self.next_chunk().await?,
        };
        let budget = self.reserved.as_ref().map(|reserved| Arc::clone(reserved.budget()));
        let body = match self.end {
            None => Body::from(first),
            Some(_) => {
                let rest = stream::try_unfold(self, |mut list| async move {
                    let chunk = list.next_chunk().await?;
                    Ok::<_, Error>((!chunk.is_empty()).then_some((chunk, list)))
                });
                // The compression layer polls once more after the end, so the stream must be fused.
                Body::from_stream(stream::once(async move { Ok(first) }).chain(rest).fuse())
            }
        };
        let response = with_coverage(json(StatusCode::OK, body), coverage);
        Ok(budget.into_iter().fold(response, holding_memory))
    }

    fn is_large(&self) -> bool {
        self.reserved.as_ref().is_some_and(|reserved| reserved.bytes() > MAX_SMALL_BODY)
    }

    /// Renders the next chunk. Returns an empty string after the last chunk.
    async fn next_chunk(&mut self) -> Result<String, Error> {
        if self.end.is_some() && (!self.first || self.is_large()) {
            self.text.reserve(CHUNK_CAPACITY);
        }
        while self.end.is_some() && self.text.len() < CHUNK_SIZE {
            if let Some(item) = self.items.next() {
                if self.remaining == 0 {
                    self.end(Some(TRUNCATED));
                    break;
                }
                self.remaining -= 1;
                if !std::mem::take(&mut self.first) {
                    self.text.push(',');
                }
                (self.push)(&mut self.text, &item);
                continue;
            }
            let next = match self.batches.next().now_or_never() {
                Some(next) => next,
                // Send the buffered text instead of waiting for the next batch.
                None if !self.text.is_empty() => break,
                None => self.batches.next().await,
            };
            match next.transpose()? {
                Some((items, reserved)) => {
                    self.items = items.into_iter();
                    self.reserved = Some(Arc::new(reserved));
                }
                None => self.end(None),
            }
        }
        Ok(std::mem::take(&mut self.text))
    }

    fn end(&mut self, warning: Option<&str>) {
        if let Some(mut end) = self.end.take() {
            end.warnings.extend(warning.map(str::to_owned));
            self.text.push_str(&end.value);
            push_end(&mut self.text, end.warnings, end.infos);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use varve_promql::source::{MemoryBudget, OverBudget};

    use super::*;
    use crate::response::json::push_string;

    /// A memory budget that counts the reserved bytes.
    #[derive(Default)]
    struct CountingBudget(AtomicUsize);

    impl MemoryBudget for CountingBudget {
        fn reserve(&self, bytes: usize) -> Result<(), OverBudget> {
            self.0.fetch_add(bytes, Ordering::Relaxed);
            Ok(())
        }

        fn release(&self, bytes: usize) {
            self.0.fetch_sub(bytes, Ordering::Relaxed);
        }
    }

    #[tokio::test]
    async fn long_list_is_chunked_and_holds_its_reservation_until_the_end() {
        let items: Vec<String> = (0..20_000).map(|i| format!("item {i}")).collect();
        let used = Arc::new(CountingBudget::default());
        let budget: Arc<dyn MemoryBudget> = used.clone();
        let reservation = Reservation::new(&budget, 7).map(Arc::new).ok();
        let mut result = QueryResponse { reservation, ..QueryResponse::from(items.clone()) };
        result.warnings.push("w".to_owned());
        let response = stream_list(result, ("{\"x\":", "}"), |out, item| push_string(out, item));
        let response = response.await.unwrap();
        let mut chunks = response.into_body().into_data_stream();
        let (mut body, mut count) = (Vec::new(), 0);
        while let Some(chunk) = chunks.next().await {
            assert_eq!(used.0.load(Ordering::Relaxed), 7, "chunk {count}");
            let chunk = chunk.unwrap();
            assert!(chunk.len() < 2 * CHUNK_SIZE, "{}", chunk.len());
            body.extend_from_slice(&chunk);
            count += 1;
        }
        assert!(chunks.next().await.is_none(), "polling after the end must be safe");
        drop(chunks);
        assert!(count > 2, "{count} chunks");
        assert_eq!(used.0.load(Ordering::Relaxed), 0);
        let got: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let want =
            serde_json::json!({"status": "success", "data": {"x": items}, "warnings": ["w"]});
        assert_eq!(got, want);
    }
}
