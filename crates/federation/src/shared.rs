//! Clusters that return the same series to several tenants, in a request for several tenants.
//!
//! Such a request reads the *shared* clusters once, and their series get no tenant label. A shared
//! cluster can have the same label value as the stores of the tenants, for example during a migration.
//! A series that both have is then merged into the series of the first tenant that has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join};
use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use varve_model::rollup::Copies;
use varve_model::{Error, Labels, Matcher, TENANT_LABEL, TenantId, TimeRange, TimeRanges};
use varve_promql::engine::Query;
use varve_promql::source::{
    Delegate, Estimate, MemoryBudget, PartOutputs, Rollups, SelectRequest, Selection, SeriesBatch,
    SeriesSource,
};
use varve_promql::value::QueryOutput;

use crate::copies::{SeriesCopies, replicated_selection};
use crate::divided::SampleDelegate;
use crate::lists::merge_exemplars;
use crate::time_bounds::{BoundedDelegate, Timeline, next_output};
use crate::{
    Evaluator, Exemplars, FamilyMetadata, Federation, ListFuture, ListQuery, ListSource, Request,
};

/// The stores that a request reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stores {
    /// All stores, for a request of one tenant.
    #[default]
    All,
    /// The stores that have separate series for each tenant.
    OfTenant,
    /// The clusters that return the same series to several tenants.
    Shared,
}

impl Federation {
    /// Returns whether a cluster that several tenants share belongs to one of `tenants`.
    pub fn has_shared_clusters(&self, tenants: &[TenantId]) -> bool {
        let has_users = (self.has_users)();
        let mut shared = self.config.clusters.iter().filter(|one| one.is_shared(has_users));
        shared.any(|one| tenants.iter().any(|tenant| one.belongs_to(tenant.as_str(), has_users)))
    }
}

impl Request {
    /// Returns the times that shared clusters serve and the times that the stores of tenants serve, in
    /// the members that have both and can match one of `selections`.
    fn mixed_times(&self, selections: &[Selection]) -> [TimeRanges; 2] {
        let mut all = [TimeRanges::EMPTY, TimeRanges::EMPTY];
        for member in &self.federation.members {
            let times = |stores| member.timeline_of(self, stores).times_of_any(|_| true);
            let [shared, own] = [Stores::Shared, Stores::OfTenant].map(times);
            let is_selected = selections.iter().any(|one| member.label.can_match(&one.matchers));
            if is_selected && !shared.is_empty() && !own.is_empty() {
                all = [all[0].union(&shared), all[1].union(&own)];
            }
        }
        all
    }

    /// Evaluates `query` over `all`, which is the union of the tenants and the shared clusters. Only the
    /// steps that can read a series from both are evaluated from samples.
    pub fn evaluate_with_tenants(
        self: &Arc<Self>,
        query: Query,
        all: Arc<dyn SeriesSource>,
        evaluator: Evaluator,
    ) -> BoxFuture<'static, Result<QueryOutput, Error>> {
        let (request, series) = (Arc::clone(self), Arc::clone(&all));
        let merged: Arc<dyn Delegate> =
            Arc::new(MergedDelegate { request, all: series, evaluator: evaluator.clone() });
        let separate: Arc<dyn Delegate> =
            Arc::new(SampleDelegate { evaluator: evaluator.clone(), series: all });
        let [shared, own] = self.mixed_times(&evaluator.engine.selections(&query));
        // A store of this timeline represents the times that only one of the two kinds serves.
        let times = [TimeRanges::from(TimeRange::ALL).without(&shared), shared.without(&own)];
        let by_time = BoundedDelegate {
            timeline: Arc::new(Timeline::of_times(&times)),
            stores: vec![separate; 2],
            combined: Arc::clone(&merged),
            evaluator,
        };
        let is_divided = !shared.is_empty();
        async move {
            let delegate: &dyn Delegate = if is_divided { &by_time } else { &*by_time.stores[0] };
            let output = next_output(&mut delegate.evaluate(vec![query.clone()])).await?;
            // Each range of steps has checked only its own share of the limit.
            match (1..output.stats.samples_read).contains(&query.limits.samples) {
                true => next_output(&mut merged.evaluate(vec![query])).await,
                false => Ok(output),
            }
        }
        .boxed()
    }
}

/// Moves the entries of each shared series to the first tenant that has the same series.
fn attribute<T>(all: &mut BTreeMap<Labels, Vec<T>>) {
    let of_tenants: Vec<Labels> = all.keys().filter(|one| has_tenant(one)).cloned().collect();
    for labels in of_tenants {
        if let Some(shared) = all.remove(&without_tenant(&labels)) {
            all.entry(labels).or_default().extend(shared);
        }
    }
}

fn has_tenant(labels: &Labels) -> bool {
    !labels.get(TENANT_LABEL).is_empty()
}

fn without_tenant(labels: &Labels) -> Labels {
    labels.filter(|name| name != TENANT_LABEL)
}

/// Evaluates queries over [`MergedSeries`].
struct MergedDelegate {
    request: Arc<Request>,
    all: Arc<dyn SeriesSource>,
    evaluator: Evaluator,
}

impl Delegate for MergedDelegate {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let selections = parts.iter().flat_map(|part| self.evaluator.engine.selections(part));
        let read = selections.map(|selection| selection.range).collect();
        let series = Arc::new(MergedSeries {
            request: Arc::clone(&self.request),
            all: Arc::clone(&self.all),
            read,
        });
        SampleDelegate { evaluator: self.evaluator.clone(), series }.evaluate(parts)
    }
}

/// The series of the tenants and the shared clusters, each of which appears once.
struct MergedSeries {
    request: Arc<Request>,
    all: Arc<dyn SeriesSource>,
    /// The times that the query reads. A series has the same tenant in all selectors of the query.
    read: TimeRanges,
}

impl SeriesSource for MergedSeries {
    fn select(&self, mut select: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let (request, range) = (Arc::clone(&self.request), select.selection.range);
        let [shared, own] = request.mixed_times(std::slice::from_ref(&select.selection));
        if !shared.overlaps(range) {
            return self.all.select(select);
        }
        let (on_tenant, matchers): (Vec<_>, Vec<_>) =
            select.selection.matchers.iter().cloned().partition(|one| one.name() == TENANT_LABEL);
        select.selection.matchers = matchers.into();
        let read_owners = |range: &TimeRange| {
            let selection =
                Selection::new(Arc::clone(&select.selection.matchers), *range, Rollups::default());
            self.all.select(SelectRequest { selection, reads: Arc::default(), ..select.clone() })
        };
        let elsewhere = self.read.intersection(&own).without(&range.into());
        let owners =
            stream::iter(Vec::from_iter(elsewhere.as_slice().iter().map(read_owners))).flatten();
        let copies = match shared.intersection(&own).overlaps(range) {
            true => Copies::Replicated,
            false => Copies::Distinct,
        };
        if copies == Copies::Replicated {
            select.selection = replicated_selection(&select.selection);
        }
        let budget = Arc::clone(&select.budget);
        let batches = self.all.select(select).try_collect();
        let merged = async move {
            let (batches, owners) = try_join(batches, owners.try_collect()).await?;
            Ok(SeriesBatch::lazy(move || {
                let mut series = SeriesCopies::new(&budget)?;
                series.add(owners, |_| {})?;
                series.all.values_mut().for_each(Vec::clear);
                series.add(batches, |_| {})?;
                attribute(&mut series.all);
                series.all.retain(|labels, _| {
                    on_tenant.iter().all(|one| one.matches(labels.get(TENANT_LABEL)))
                });
                Ok(series.merge(&request, range, copies))
            }))
        };
        stream::once(merged).boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.all.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.all.estimate(selection)
    }
}

/// The lists of the tenants and the shared clusters, in which each series appears once.
pub struct MergedLists(pub Arc<dyn ListSource>);

impl ListSource for MergedLists {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        let list = self.0.series(query, budget);
        async move {
            let mut list = list.await?;
            let of_tenants = list.items.iter().filter(|labels| has_tenant(labels));
            let claimed: BTreeSet<Labels> = of_tenants.map(without_tenant).collect();
            list.items.retain(|labels| !claimed.contains(labels));
            Ok(list)
        }
        .boxed()
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        self.0.strings(of, query, budget)
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let list = self.0.exemplars(selectors, range);
        async move {
            let mut all = merge_exemplars(list.await?);
            attribute(&mut all);
            Ok(merge_exemplars(all).into_iter().collect())
        }
        .boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        self.0.metadata(metric)
    }
}
