//! `Info`: what there is, and from when.

use tonic::{Request, Response, Status};
use varve_model::Labels;
use varve_wire::thanos::info::info_server::Info;
use varve_wire::thanos::info::{
    ExemplarsInfo, InfoRequest, InfoResponse, MetricMetadataInfo, RulesInfo, StoreInfo, TsdbInfo,
};
use varve_wire::thanos::{LabelSet, TIMES, put_labels};

use crate::Endpoint;

#[tonic::async_trait]
impl Info for Endpoint {
    async fn info(&self, _: Request<InfoRequest>) -> Result<Response<InfoResponse>, Status> {
        // It is the same for all tenants, as nobody says for which one they ask.
        let (mut min_time, max_time) = (i64::MAX, TIMES.1);
        for tenant in self.tenants.values() {
            // One that cannot tell now is not left out.
            let horizon = self.querier.raw_horizon(tenant.clone()).await.unwrap_or(i64::MIN);
            min_time = min_time.min(horizon.saturating_add(1));
        }
        let min_time = min_time.clamp(TIMES.0, TIMES.1);
        let labels = LabelSet { labels: put_labels(&self.label.add(&Labels::empty())) };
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
