//! Lists series, label names and values, exemplars and metadata through Thanos' gRPC APIs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use prost::Message;
use varve_model::{Exemplar, LabelSet, Labels, Matcher, Metadata, MetricType, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_wire::thanos::exemplars_client::ExemplarsClient;
use varve_wire::thanos::metadata_client::MetadataClient;
use varve_wire::thanos::{
    ExemplarData, ExemplarsRequest, LabelMatcher, LabelNamesRequest, LabelValuesRequest, Meta,
    MetricMetadataRequest, PartialResponseStrategy, Series, SeriesRequest, exemplars_response,
    from_thanos_labels, metric_metadata_response,
};

use super::{StoreClient, failure, times};
use crate::client::{Failure, unavailable};
use crate::lists::{ListQuery, ListResult};
use crate::selector::selector;

const ABORT: i32 = PartialResponseStrategy::Abort as i32;

impl StoreClient {
    pub(super) async fn list_series(
        &self,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Failure> {
        let (mut all, mut charge) = (LabelSet::default(), Reservation::new(budget, 0)?);
        let (min_time, max_time) = times(query.time());
        let limit = i64::try_from(query.limit).unwrap_or(i64::MAX);
        for matchers in &query.selectors {
            let request = SeriesRequest {
                min_time,
                max_time,
                limit,
                skip_chunks: true,
                ..SeriesRequest::default()
            };
            let take = |one: Series| {
                charge.grow(one.encoded_len())?;
                all.insert(from_thanos_labels(&one.labels).map_err(unavailable)?);
                Ok(())
            };
            self.each_series(matchers, request, take, &mut Vec::new()).await?;
        }
        Ok(ListResult { items: all.into_iter().collect(), charges: vec![charge] })
    }

    pub(super) async fn list_strings(
        &self,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Failure> {
        let mut charge = Reservation::new(budget, 0)?;
        if query.selectors.is_empty() {
            // Omit the matchers that exclude directly queried clusters. Duplicate label names and
            // values from those clusters are harmless.
            let items = self.strings_of(of, query, Vec::new(), &mut charge).await?;
            return Ok(ListResult { items, charges: vec![charge] });
        }
        let mut all = BTreeSet::new();
        for matchers in &query.selectors {
            all.extend(self.strings_of(of, query, self.matchers(matchers), &mut charge).await?);
        }
        Ok(ListResult { items: all.into_iter().collect(), charges: vec![charge] })
    }

    /// Lists the label names or values for one selector.
    async fn strings_of(
        &self,
        of: Option<&str>,
        query: &ListQuery,
        matchers: Vec<LabelMatcher>,
        charge: &mut Reservation,
    ) -> Result<Vec<String>, Failure> {
        let (start, end) = times(query.time());
        let limit = i64::try_from(query.limit).unwrap_or(i64::MAX);
        let (partial_response_disabled, partial_response_strategy) = (true, ABORT);
        let without_replica_labels = Vec::new();
        let strings = if let Some(label) = of {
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
            let response = self.store().label_values(self.request(request)).await;
            response.map_err(failure)?.into_inner().values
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
            let response = self.store().label_names(self.request(request)).await;
            response.map_err(failure)?.into_inner().names
        };
        charge.grow(strings.iter().map(|one| size_of::<String>() + one.len()).sum())?;
        Ok(strings)
    }

    pub(super) async fn list_exemplars(
        &self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<Vec<(Labels, Vec<Exemplar>)>, Failure> {
        let text = |one: &Vec<Matcher>| selector(&[&one[..], &self.exclusions].concat());
        let query = selectors.iter().map(text).collect::<Vec<_>>().join(" or ");
        let (start, end) = times(range);
        let request = ExemplarsRequest { query, start, end, partial_response_strategy: ABORT };
        let mut client = ExemplarsClient::new(self.channel.clone());
        let mut all = Vec::new();
        let mut frames = match client.exemplars(self.request(request)).await.map_err(failure) {
            Ok(response) => response.into_inner(),
            // Many Thanos components do not implement this API.
            Err(Failure::Unsupported(_)) => return Ok(all),
            Err(failure) => return Err(failure),
        };
        while let Some(frame) = frames.message().await.map_err(failure)? {
            if let Some(exemplars_response::Result::Data(data)) = frame.result {
                all.push(exemplars(data)?);
            }
        }
        Ok(all)
    }

    pub(super) async fn list_metadata(
        &self,
        metric: Option<&str>,
    ) -> Result<BTreeMap<String, BTreeSet<Metadata>>, Failure> {
        let metric = metric.unwrap_or_default().to_owned();
        let request = MetricMetadataRequest { metric, limit: -1, partial_response_strategy: ABORT };
        let mut client = MetadataClient::new(self.channel.clone());
        let mut all: BTreeMap<String, BTreeSet<Metadata>> = BTreeMap::new();
        let mut frames = match client.metric_metadata(self.request(request)).await.map_err(failure)
        {
            Ok(response) => response.into_inner(),
            Err(Failure::Unsupported(_)) => return Ok(all),
            Err(failure) => return Err(failure),
        };
        while let Some(frame) = frames.message().await.map_err(failure)? {
            let Some(metric_metadata_response::Result::Metadata(data)) = frame.result else {
                continue;
            };
            for (family, meta) in data.metadata {
                all.entry(family).or_default().extend(meta.metas.into_iter().map(metadata));
            }
        }
        Ok(all)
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
