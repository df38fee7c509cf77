//! The `Info` service: supported APIs, external labels and the available time range.

use tonic::{Request, Response, Status};
use varve_model::Labels;
use varve_wire::thanos::info::info_server::Info;
use varve_wire::thanos::info::{
    ExemplarsInfo, InfoRequest, InfoResponse, MetricMetadataInfo, RulesInfo, StoreInfo, TsdbInfo,
};
use varve_wire::thanos::{LabelSet, TIME_BOUNDS, to_thanos_labels};

use crate::Endpoint;

#[tonic::async_trait]
impl Info for Endpoint {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        // Thanos silently skips a store outside its time range. The range therefore includes the
        // periods that have only rollups, so that their reads fail or return a warning.
        let (min_time, max_time) = TIME_BOUNDS;
        let labels = LabelSet { labels: to_thanos_labels(&self.label.add(&Labels::empty())) };
        let tsdb = TsdbInfo { labels: Some(labels.clone()), min_time, max_time };
        Ok(Response::new(InfoResponse {
            label_sets: vec![labels],
            component_type: "store".to_owned(),
            store: Some(StoreInfo {
                min_time,
                max_time,
                supports_without_replica_labels: true,
                tsdb_infos: vec![tsdb],
            }),
            rules: Some(RulesInfo {}),
            metric_metadata: Some(MetricMetadataInfo {}),
            exemplars: Some(ExemplarsInfo { min_time, max_time }),
        }))
    }
}
