//! Enforces a user's access matchers on the series of a remote cluster.
//!
//! The matchers are added to a selector after its last rewrite. The returned series are checked before
//! their replica labels are removed, so neither a request parameter nor a source can lift a restriction.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::try_join;
use varve_model::rollup::RollupNeeds;
use varve_model::{
    AccessMatchers, Exemplar, Labels, METRIC_NAME, Matcher, TENANT_LABEL, TimeRange,
};
use varve_promql::source::{MemoryBudget, ReadStats, SourceLabel};

use crate::client::{ClusterClient, Failure, ListResponse, ReadResult};
use crate::cluster::Cluster;
use crate::lists::{ListQuery, ListResult};
use crate::selector::{has_label, narrow};
use crate::{Config, Origin, Request};

/// A metric that no source has. A source that lists labels for it ignores matchers.
const ABSENT_METRIC: &str = "varve:absent_metric:access_check";

/// Returns the access matchers that apply to the labels of a remote cluster.
///
/// The other matchers refer to the federation label or the tenant label, which are added later. A matcher
/// on `original_<name>` must see the stored label, which is therefore removed from `replica_labels`.
pub(crate) fn remote_matchers(
    access: &AccessMatchers,
    config: &Config,
    replica_labels: &mut Vec<String>,
) -> AccessMatchers {
    if access.is_unrestricted() {
        return access.clone();
    }
    let added = [&config.label, TENANT_LABEL].map(|name| SourceLabel::new(name, ""));
    for label in added.iter().filter(|label| access.depends_on(|name| label.moved() == Some(name)))
    {
        replica_labels.retain(|name| !label.sets(name));
    }
    let is_remote = |matcher: &&Matcher| !added.iter().any(|label| label.sets(matcher.name()));
    access.as_slice().iter().filter(is_remote).cloned().collect()
}

/// The calls of one request to one cluster. They return only the series that the user may read.
pub(crate) struct RestrictedClient<'a> {
    client: &'a dyn ClusterClient,
    origin: &'a Origin,
    access: &'a AccessMatchers,
}

impl Request {
    pub(crate) fn client<'a>(&'a self, cluster: &'a Cluster) -> RestrictedClient<'a> {
        RestrictedClient { client: &*cluster.client, origin: &self.origin, access: &self.access }
    }
}

impl RestrictedClient<'_> {
    /// See [`ClusterClient::read`].
    pub(crate) async fn read(
        self,
        matchers: Vec<Matcher>,
        range: (TimeRange, RollupNeeds),
        (budget, stats): (&Arc<dyn MemoryBudget>, &ReadStats),
    ) -> Result<ReadResult, Failure> {
        // The size of a response would reveal the hidden series that are removed from it.
        let unreported = ReadStats::default();
        let accounting = (budget, if self.access.is_unrestricted() { stats } else { &unreported });
        let matchers = self.access.restrict(&matchers);
        let mut result = self.client.read(self.origin, &matchers, range, accounting).await?;
        result.series.retain(|one| self.access.allows_series(&one.labels));
        Ok(result)
    }

    /// See [`ClusterClient::series`].
    pub(crate) async fn series(
        self,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<Labels>>, Failure> {
        let mut response = self.client.series(self.origin, &self.restrict(query), budget).await?;
        response.list.items.retain(|labels| self.access.allows_series(labels));
        Ok(response)
    }

    /// See [`ClusterClient::strings`]. Label names and values cannot be checked, so they are taken from
    /// the series if the cluster ignores matchers, as Prometheus before 2.24 does.
    pub(crate) async fn strings(
        self,
        of: Option<&str>,
        query: &ListQuery,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<ListResponse<ListResult<String>>, Failure> {
        let list = async |query| self.client.strings(self.origin, of, &query, budget).await;
        if self.access.is_unrestricted() {
            return list(query.clone()).await;
        }
        let selectors = vec![vec![Matcher::equal(METRIC_NAME, ABSENT_METRIC)]];
        let probe = list(ListQuery { selectors, limit: 1, range: query.range });
        let (probe, response) = try_join(probe, list(self.restrict(query))).await?;
        if probe.omissions.is_complete() && probe.list.items.is_empty() {
            return Ok(response);
        }
        drop((probe, response));
        let series = self.series(&ListQuery { limit: 0, ..query.clone() }, budget).await?;
        Ok(series.map(|ListResult { items, charges }| {
            let pairs = items.iter().flat_map(Labels::iter);
            let strings: BTreeSet<&str> = match of {
                Some(of) => pairs.filter(|(name, _)| *name == of).map(|(_, value)| value).collect(),
                None => pairs.map(|(name, _)| name).collect(),
            };
            ListResult { items: strings.into_iter().map(str::to_owned).collect(), charges }
        }))
    }

    /// See [`ClusterClient::exemplars`].
    pub(crate) async fn exemplars(
        self,
        selectors: &[Vec<Matcher>],
        range: TimeRange,
    ) -> Result<ListResponse<Vec<(Labels, Vec<Exemplar>)>>, Failure> {
        let selectors: Vec<_> = selectors.iter().map(|one| self.access.restrict(one)).collect();
        let mut response = self.client.exemplars(self.origin, &selectors, range).await?;
        response.list.retain(|(labels, _)| self.access.allows_series(labels));
        Ok(response)
    }

    fn restrict(&self, query: &ListQuery) -> ListQuery {
        if self.access.is_unrestricted() {
            return query.clone();
        }
        // A Thanos sidecar removes the matchers on external labels, and needs one to remain.
        let selectors = narrow(&query.selectors, &[has_label(METRIC_NAME)]);
        let selectors = selectors.iter().map(|one| self.access.restrict(one)).collect();
        ListQuery { selectors, ..*query }
    }
}
