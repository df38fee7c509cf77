//! Lists series, label names and values, exemplars and metadata through Thanos' gRPC APIs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use varve_model::promql::selector;
use varve_model::rollup::Resolution;
use varve_model::{Exemplar, LabelSet, Labels, Matcher, Metadata, MetricType, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_wire::thanos::exemplars_client::ExemplarsClient;
use varve_wire::thanos::metadata_client::MetadataClient;
use varve_wire::thanos::{
    ExemplarData, ExemplarsRequest, LabelMatcher, LabelNamesRequest, LabelValuesRequest, Meta,
    MetricMetadataRequest, PartialResponseStrategy, Series, SeriesRequest, exemplars_response,
    from_thanos_labels, metric_metadata_response,
};

use super::read::expirable;
use super::{StoreClient, failure, times};
use crate::Origin;
use crate::client::{Failure, ListResponse, unavailable};
use crate::lists::{ListQuery, ListResult};

const ABORT: i32 = PartialResponseStrategy::Abort as i32;

impl StoreClient {
    pub(super) async fn list_series(
        &self,
        origin: &Origin,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        let (mut all, mut charge) = (LabelSet::default(), Reservation::new(budget, 0)?);
        let limit = i64::try_from(query.limit).unwrap_or(i64::MAX);
        let raw = (query.time(), Resolution::Raw);
        let downsampled = expirable(query.time()).map(|range| (range, Resolution::Hour));
        let mut warnings = Vec::new();
        for (range, coarsest) in [raw].into_iter().chain(downsampled) {
            let (min_time, max_time) = times(range);
            for matchers in &query.selectors {
                let request = SeriesRequest {
                    min_time,
                    max_time,
                    max_resolution_window: coarsest.ms(),
                    limit,
                    skip_chunks: true,
                    ..SeriesRequest::default()
                };
                let take = |one: Series| {
                    if all.insert(from_thanos_labels(&one.labels).map_err(unavailable)?) {
                        charge.grow(one.encoded_len())?;
                    }
                    Ok(())
                };
                self.each_series(origin, matchers, request, take, &mut warnings).await?;
            }
        }
        let list = ListResult { items: all.into_iter().collect(), charges: vec![charge] };
        Ok(ListResponse::new(list, warnings))
    }

    pub(super) async fn list_strings(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        let mut charge = Reservation::new(budget, 0)?;
        let mut selectors: Vec<_> = query.selectors.iter().map(|one| self.matchers(one)).collect();
        if selectors.is_empty() {
            // Omit the matchers that exclude directly queried clusters. Duplicate label names and
            // values from those clusters are harmless.
            selectors.push(Vec::new());
        }
        let (mut all, mut warnings) = (BTreeSet::new(), Vec::new());
        for matchers in selectors {
            let (strings, more) = self.strings_of(origin, of, query, matchers).await?;
            charge.grow(strings.iter().map(|one| size_of::<String>() + one.len()).sum())?;
            all.extend(strings);
            warnings.extend(more);
        }
        let list = ListResult { items: all.into_iter().collect(), charges: vec![charge] };
        Ok(ListResponse::new(list, warnings))
    }

    /// Lists the label names or values for one selector. Also returns the warnings.
    async fn strings_of(
        &self,
        origin: &Origin,
        of: Option<&str>,
        query: &ListQuery,
        matchers: Vec<LabelMatcher>,
    ) -> Result<(Vec<String>, Vec<String>), Failure> {
        let (start, end) = times(query.time());
        let limit = i64::try_from(query.limit).unwrap_or(i64::MAX);
        let (partial_response_disabled, partial_response_strategy) = (true, ABORT);
        let without_replica_labels = Vec::new();
        if let Some(label) = of {
            let request = LabelValuesRequest {
                label: label.to_owned(),
                partial_response_disabled,
                partial_response_strategy,
                start,
                end,
                matchers,
                without_replica_labels,
                limit,
            };
            let response = self.store().label_values(self.request(origin, request)).await;
            let response = response.map_err(failure)?.into_inner();
            Ok((response.values, response.warnings))
        } else {
            let request = LabelNamesRequest {
                partial_response_disabled,
                partial_response_strategy,
                start,
                end,
                matchers,
                without_replica_labels,
                limit,
            };
            let response = self.store().label_names(self.request(origin, request)).await;
            let response = response.map_err(failure)?.into_inner();
            Ok((response.names, response.warnings))
        }
    }

    pub(super) async fn list_exemplars(
        &self,
        origin: &Origin,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        let text = |one: &Vec<Matcher>| selector(one.iter().chain(&self.exclusions));
        let query = selectors.iter().map(text).collect::<Vec<_>>().join(" or ");
        let (start, end) = times(range);
        let request = ExemplarsRequest { query, start, end, partial_response_strategy: ABORT };
        let mut client = ExemplarsClient::new(self.channel());
        let mut all = Vec::new();
        let mut warnings = Vec::new();
        let mut frames =
            match client.exemplars(self.request(origin, request)).await.map_err(failure) {
                Ok(response) => response.into_inner(),
                // Many Thanos components do not implement this API.
                Err(Failure::Unsupported(_)) => return Ok(ListResponse::new(all, warnings)),
                Err(failure) => return Err(failure),
            };
        while let Some(frame) = frames.message().await.map_err(failure)? {
            match frame.result {
                Some(exemplars_response::Result::Data(data)) => all.push(exemplars(data)?),
                Some(exemplars_response::Result::Warning(text)) => warnings.push(text),
                None => {}
            }
        }
        Ok(ListResponse::new(all, warnings))
    }

    pub(super) async fn list_metadata(
        &self,
        origin: &Origin,
        metric: Option<&str>,
    ) -> Result<ListResponse<BTreeMap<String, BTreeSet<Metadata>>>, Failure> {
        let metric = metric.unwrap_or_default().to_owned();
        let request = MetricMetadataRequest { metric, limit: -1, partial_response_strategy: ABORT };
        let mut client = MetadataClient::new(self.channel());
        let mut all: BTreeMap<String, BTreeSet<Metadata>> = BTreeMap::new();
        let mut warnings = Vec::new();
        let mut frames =
            match client.metric_metadata(self.request(origin, request)).await.map_err(failure) {
                Ok(response) => response.into_inner(),
                Err(Failure::Unsupported(_)) => return Ok(ListResponse::new(all, warnings)),
                Err(failure) => return Err(failure),
            };
        while let Some(frame) = frames.message().await.map_err(failure)? {
            match frame.result {
                Some(metric_metadata_response::Result::Metadata(data)) => {
                    for (family, meta) in data.metadata {
                        all.entry(family).or_default().extend(meta.metas.into_iter().map(metadata));
                    }
                }
                Some(metric_metadata_response::Result::Warning(text)) => warnings.push(text),
                None => {}
            }
        }
        Ok(ListResponse::new(all, warnings))
    }
}

fn exemplars(data: ExemplarData) -> Result<(Labels, Vec<Exemplar>), Failure> {
    let labels = |set: Option<varve_wire::thanos::LabelSet>| {
        from_thanos_labels(&set.unwrap_or_default().labels).map_err(unavailable)
    };
    let exemplar = |one: varve_wire::thanos::Exemplar| {
        Ok(Exemplar { labels: labels(one.labels)?, value: one.value, timestamp: one.ts })
    };
    let all = data.exemplars.into_iter().map(exemplar).collect::<Result<_, Failure>>()?;
    Ok((labels(data.series_labels)?, all))
}

fn metadata(meta: Meta) -> Metadata {
    let Meta { r#type, help, unit } = meta;
    Metadata { kind: MetricType::from_name(&r#type), help: help.into(), unit: unit.into() }
}
