//! The `Exemplars` service: exemplars of the series that an expression selects.

use futures::stream::{self, BoxStream, StreamExt};
use tonic::{Request, Response, Status};
use varve_model::{Exemplar, Labels, TimeRange};
use varve_promql::parse::parse_expr_within;
use varve_service::{SeriesExemplars, parse_request};
use varve_wire::thanos::exemplars_response::Result as Frame;
use varve_wire::thanos::exemplars_server::Exemplars;
use varve_wire::thanos::{
    self, ExemplarData, ExemplarsRequest, ExemplarsResponse, LabelSet, to_thanos_labels,
};

use crate::Endpoint;
use crate::endpoint::{respond, to_status};
use crate::store::{missing_samples, partial_options};

type Frames = BoxStream<'static, Result<ExemplarsResponse, Status>>;

#[tonic::async_trait]
impl Exemplars for Endpoint {
    type ExemplarsStream = Frames;

    async fn exemplars(
        &self,
        request: Request<ExemplarsRequest>,
    ) -> Result<Response<Frames>, Status> {
        let tenant = self.tenant(&request)?;
        let ExemplarsRequest { query, start, end, partial_response_strategy } =
            request.into_inner();
        let (options, memory) =
            (self.querier.parse_options(), self.requests.admit(tenant.as_str()));
        let parse = |memory: &_| parse_expr_within(&query, &options, memory);
        let expr = parse_request(tenant.as_str(), &memory, parse).await.map_err(to_status)?;
        let expr = expr.map_err(|e| Status::invalid_argument(e.to_string()))?;
        let selectors = expr.selectors().into_iter();
        let selectors: Vec<_> =
            selectors.filter_map(|one| self.local_matchers(one.matchers.clone())).collect();
        if selectors.is_empty() {
            return Ok(Response::new(stream::empty().boxed()));
        }
        let range = TimeRange::between(start, end);
        let clusters = partial_options(false, partial_response_strategy);
        let response = self.querier.exemplars(tenant.clone(), selectors, range, clusters);
        let response = response.await.map_err(to_status)?;
        let warnings = missing_samples(&response.omissions).into_iter().map(Frame::Warning);
        let labels = |labels: &Labels| Some(LabelSet { labels: to_thanos_labels(labels) });
        let exemplar = |one: &Exemplar| thanos::Exemplar {
            labels: labels(&one.labels),
            value: one.value,
            ts: one.timestamp,
        };
        let data = |series: &SeriesExemplars| {
            let exemplars = series.exemplars.iter().map(exemplar).collect();
            Frame::Data(ExemplarData {
                series_labels: labels(&self.label.add(&series.labels)),
                exemplars,
            })
        };
        let frames = warnings.chain(response.value.iter().map(data));
        let frames: Vec<_> =
            frames.map(|frame| Ok(ExemplarsResponse { result: Some(frame) })).collect();
        Ok(respond(tenant, stream::iter(frames).boxed(), None))
    }
}
