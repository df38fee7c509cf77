//! Evaluates standard queries through the Query API, which only a Thanos querier serves.

use std::error::Error as _;

use async_trait::async_trait;
use futures::future::{try_join, try_join_all};
use tonic::{Status, Streaming};
use varve_model::promql::selector;
use varve_model::rollup::Resolution;
use varve_model::{Matcher, Series, TimeRange};
use varve_promql::engine::Query;
use varve_promql::source::Reservation;
use varve_runtime::{Clock, SystemClock};
use varve_wire::thanos::query_client::QueryClient;
use varve_wire::thanos::query_response::Result as Frame;
use varve_wire::thanos::{
    QueryEngine, QueryRangeRequest, QueryRequest, QueryResponse, QuerySeries, TENANT_HEADER,
    from_thanos_labels,
};

use super::read::MIN_RAW_RETENTION;
use super::{MAX_MESSAGE, StoreClient};
use crate::Origin;
use crate::client::{Failure, unavailable};
use crate::lists::ListQuery;
use crate::standard::{
    Assumptions, Dialect, QueryCall, RemoteEngine, RemoteOutput, declined, result_value,
};

/// Converts the status of a failed query. Only a transport error makes the cluster unavailable.
fn query_failure(status: Status) -> Failure {
    if status.source().is_some() { unavailable(status) } else { declined(status.message()) }
}

impl StoreClient {
    /// Starts a query over data of at most the given resolution.
    async fn start_query(
        &self,
        call: QueryCall<'_>,
        resolution: Resolution,
    ) -> Result<Streaming<QueryResponse>, Failure> {
        let Query { text, start_ms, end_ms, step_ms, lookback_ms, .. } = call.query;
        let [start, end, step, lookback_delta] =
            [*start_ms, *end_ms, *step_ms, lookback_ms.unwrap_or(0)].map(|ms| ms.div_euclid(1000));
        let (query, timeout) = (text.to_string(), call.timeout.as_secs_f64().ceil() as i64);
        let max_resolution = (resolution.ms() / 1000).max(1);
        let engine = QueryEngine::Prometheus as i32;
        let mut client = QueryClient::new(self.channel()).max_decoding_message_size(MAX_MESSAGE);
        let response = match (start, step) {
            (0, 0) => return Err(declined("Thanos replaces the time 0 with the current time")),
            (time, 0) => {
                let request =
                    QueryRequest { query, time, timeout, max_resolution, lookback_delta, engine };
                client.query(self.request(call.origin, request)).await
            }
            _ => {
                let request = QueryRangeRequest {
                    query,
                    start,
                    end,
                    step,
                    timeout,
                    max_resolution,
                    lookback_delta,
                    engine,
                };
                client.query_range(self.request(call.origin, request)).await
            }
        };
        Ok(response.map_err(query_failure)?.into_inner())
    }

    async fn run_query(
        &self,
        call: QueryCall<'_>,
        resolution: Resolution,
    ) -> Result<RemoteOutput, Failure> {
        let mut frames = self.start_query(call, resolution).await?;
        let (mut all, mut reserved) = (Vec::new(), Reservation::new(call.budget, 0)?);
        while let Some(frame) = frames.message().await.map_err(query_failure)? {
            let QuerySeries { labels, floats, histograms } = match frame.result {
                Some(Frame::Series(series)) => series,
                Some(Frame::Annotations(text)) => return Err(declined(text)),
                // Ignore statistics and other frame types.
                None => continue,
            };
            if !histograms.is_empty() {
                return Err(declined("the result has native histograms"));
            }
            let labels = from_thanos_labels(&labels).map_err(declined)?;
            let mut series = Series { labels, ..Series::default() };
            floats.iter().for_each(|sample| series.floats.push(sample.time, sample.value, 0));
            reserved.grow(size_of::<Series>() + series.memory())?;
            all.push(series);
        }
        let value = result_value(call.query, all)?;
        Ok(RemoteOutput { value, annotations: Vec::new(), stats: None, reserved })
    }

    /// Fails if a selector has downsampled data in an hour without raw samples.
    async fn check_raw_samples(
        &self,
        call: QueryCall<'_>,
        (matchers, range): &(Vec<Matcher>, TimeRange),
    ) -> Result<(), Failure> {
        let end = range.end.min(SystemClock.now_ms() - MIN_RAW_RETENTION);
        if end <= range.start {
            return Ok(());
        }
        let hour = Resolution::Hour.ms();
        let hours = TimeRange::new(range.start, end).whole(hour);
        let text = format!("count(last_over_time({}[1h]))", selector(matchers));
        let query = Query::range(text, hours.start + hour, hours.end, hour);
        let count = |resolution| self.run_query(QueryCall { query: &query, ..call }, resolution);
        let (raw, coarse) = try_join(count(Resolution::Raw), count(Resolution::Hour)).await?;
        match raw.value == coarse.value {
            true => Ok(()),
            false => Err(declined("some selected series have only downsampled data")),
        }
    }

    /// Fails if any series in the time range of the query has a label that must be absent.
    async fn check_labels(
        &self,
        call: QueryCall<'_>,
        assumptions: &Assumptions<'_>,
    ) -> Result<(), Failure> {
        // Without matchers, a store gateway reads only its index headers.
        let query = ListQuery { selectors: Vec::new(), range: assumptions.range(), limit: 0 };
        let is_allowed = |name: &String| !assumptions.absent_labels.contains(&name.as_str());
        match self.list_strings(call.origin, None, &query, call.budget).await {
            Ok(names)
                if names.omissions.is_complete() && names.list.items.iter().all(is_allowed) =>
            {
                Ok(())
            }
            _ => Err(declined("a selected series may have a replica label")),
        }
    }
}

#[async_trait]
impl RemoteEngine for StoreClient {
    async fn describe(&self, _origin: &Origin) -> Result<Dialect, Failure> {
        if self.headers.contains_key(TENANT_HEADER) {
            return Err(declined("the Query API does not forward the tenant to its stores"));
        }
        Ok(Dialect {
            removes_counter_resets: true,
            needs_whole_seconds: true,
            may_have_replicas: true,
            required_matchers: self.exclusions.clone(),
            ..Dialect::default()
        })
    }

    async fn query(&self, call: QueryCall<'_>) -> Result<RemoteOutput, Failure> {
        self.traced(self.run_query(call, Resolution::Raw)).await
    }

    async fn check(
        &self,
        call: QueryCall<'_>,
        assumptions: &Assumptions<'_>,
    ) -> Result<(), Failure> {
        // The labels come first, because their check is cheap and fails for every HA pair.
        let check = async {
            self.check_labels(call, assumptions).await?;
            let reads = assumptions.reads.iter();
            try_join_all(reads.map(|read| self.check_raw_samples(call, read))).await.map(drop)
        };
        self.traced(check).await
    }
}
