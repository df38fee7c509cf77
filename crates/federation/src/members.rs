//! Groups the local cluster and the remote clusters into members, and builds the sources of a
//! request from them.

use std::collections::BTreeMap;
use std::sync::Arc;

use varve_model::{TenantId, TimeRange, TimeRanges};
use varve_promql::engine::Query;
use varve_promql::source::{
    Delegate, Guests, Member, PartOutputs, SeriesSource, SourceLabel, Union,
};

use crate::divided::SampleDelegate;
use crate::lazy_source::LazySource;
use crate::pushdown::RemoteDelegate;
use crate::remote_source::{RemoteSeries, RemoteSource};
use crate::rule_results::{FederatedLists, FederatedSource};
use crate::time_bounds::{BoundedDelegate, BoundedLists, BoundedSource, Timeline};
use crate::{
    ClusterConfig, Config, DividedSource, Evaluator, Federation, ListSource, ListUnion, Origin,
    Request, Store, Stores,
};

/// The clusters with one value of the federation label.
pub(crate) struct MemberLayout {
    /// The label, which has an empty name if `federation.label` is not set.
    pub(crate) label: SourceLabel,
    /// The index of each store in `federation.clusters`, or `None` for the local cluster, which
    /// comes first.
    stores: Vec<Option<usize>>,
    timeline: Arc<Timeline>,
}

impl MemberLayout {
    /// Returns the members of a configuration, ordered by label value.
    pub(crate) fn all(config: &Config) -> Vec<Self> {
        let mut by_value: BTreeMap<&str, (Vec<_>, Vec<_>)> = BTreeMap::new();
        by_value.insert(&config.label_value, (vec![None], vec![config.bounds()]));
        for (at, cluster) in config.clusters.iter().enumerate() {
            by_value
                .entry(&cluster.label_value)
                .or_default()
                .extend([(Some(at), cluster.bounds())]);
        }
        let member = |(value, (stores, bounds)): (&str, (_, Vec<_>))| Self {
            label: SourceLabel::new(&config.label, value),
            stores,
            timeline: Arc::new(Timeline::new(&bounds)),
        };
        by_value.into_iter().map(member).collect()
    }

    fn is_local(&self) -> bool {
        self.stores.contains(&None)
    }

    /// Returns whether the store with the index `store` is among `stores`, and belongs to a tenant of
    /// `request`.
    fn includes(&self, request: &Request, stores: Stores, store: usize) -> bool {
        let Some(at) = self.stores[store] else { return stores != Stores::Shared };
        let (cluster, has_users) =
            (&request.federation.clusters[at].config, (request.federation.has_users)());
        request.origin.reads(cluster, has_users)
            && (stores == Stores::All || cluster.is_shared(has_users) == (stores == Stores::Shared))
    }

    /// Returns the timeline of the member if only the remote clusters that pass `is_read` exist.
    fn timeline_with(
        &self,
        config: &Config,
        is_read: impl Fn(&ClusterConfig) -> bool,
    ) -> Arc<Timeline> {
        let remote = self.stores.iter().flatten().map(|at| &config.clusters[*at]);
        if remote.clone().all(&is_read) {
            return Arc::clone(&self.timeline);
        }
        // The local bounds leave times to the remote clusters. Without any, they would only hide samples.
        let local_bounds = config.bounds().filter(|_| remote.clone().any(&is_read));
        let bounds = |store: &Option<usize>| match store.map(|at| &config.clusters[at]) {
            None => Some(local_bounds),
            Some(cluster) => is_read(cluster).then(|| cluster.bounds()),
        };
        Arc::new(Timeline::of_present(&Vec::from_iter(self.stores.iter().map(bounds))))
    }

    /// Returns the periods in which each of `stores` serves `request`.
    pub(crate) fn timeline_of(&self, request: &Request, stores: Stores) -> Arc<Timeline> {
        let (config, has_users) = (&request.federation.config, (request.federation.has_users)());
        let all = match request.options.local_history && self.is_local() {
            true => Arc::new(Timeline::new(&[None])),
            false => self.timeline_with(config, |cluster| request.origin.reads(cluster, has_users)),
        };
        match stores {
            Stores::All => all,
            _ => Arc::new(all.restricted(|at| self.includes(request, stores, at))),
        }
    }

    fn timeline(&self, request: &Request) -> Arc<Timeline> {
        self.timeline_of(request, request.options.stores)
    }

    /// Returns whether `request` reads a store of the member.
    fn is_read(&self, request: &Request) -> bool {
        (0..self.stores.len()).any(|at| self.includes(request, request.options.stores, at))
    }

    /// Returns the member as one store. `own` provides the series of the local cluster.
    fn store(&self, request: &Arc<Request>, own: &Store, evaluator: &Evaluator) -> Store {
        let from_samples = |series: &Arc<dyn SeriesSource>| SampleDelegate {
            evaluator: evaluator.clone(),
            series: Arc::clone(series),
        };
        let store = |cluster: &Option<usize>| {
            let Some(cluster) = *cluster else { return own.clone() };
            let (source, budget) =
                (RemoteSource::new(Arc::clone(request), cluster), Arc::clone(&evaluator.budget));
            let series: Arc<dyn SeriesSource> = Arc::new(RemoteSeries { source, budget });
            let (request, samples) = (Arc::clone(request), from_samples(&series));
            Store { series, delegate: Arc::new(RemoteDelegate { request, cluster, samples }) }
        };
        let timeline = self.timeline(request);
        if let Some(only) = timeline.only_store([TimeRange::ALL].into_iter()) {
            return store(&self.stores[only]);
        }
        let (series, stores) =
            self.stores.iter().map(store).map(|one| (one.series, one.delegate)).unzip();
        let series: Arc<dyn SeriesSource> = Arc::new(BoundedSource {
            request: Arc::clone(request),
            timeline: Arc::clone(&timeline),
            stores: series,
        });
        let combined = Arc::new(from_samples(&series));
        let delegate = BoundedDelegate { timeline, stores, combined, evaluator: evaluator.clone() };
        Store { series, delegate: Arc::new(delegate) }
    }

    /// Returns the lists of the member. `own` provides the lists of the local cluster.
    fn lists(&self, request: &Arc<Request>, own: &Arc<dyn ListSource>) -> Arc<dyn ListSource> {
        let store = |cluster: &Option<usize>| -> Arc<dyn ListSource> {
            match cluster {
                Some(cluster) => Arc::new(RemoteSource::new(Arc::clone(request), *cluster)),
                None => Arc::clone(own),
            }
        };
        Arc::new(BoundedLists::new(
            &self.timeline(request),
            self.stores.iter().map(store).enumerate(),
        ))
    }
}

impl Config {
    /// Returns the times at which the queries of `tenant` ignore the local cluster's own samples.
    /// `has_users` is true if authentication is enabled.
    pub fn hidden_times(&self, tenant: &TenantId, has_users: bool) -> TimeRanges {
        let timeline =
            self.local_timeline(|cluster| cluster.belongs_to(tenant.as_str(), has_users));
        TimeRanges::from(TimeRange::ALL).without(&timeline.times_of(0))
    }

    /// Returns the times that a federated cluster serves instead of the local cluster, for `tenant` or
    /// else for any tenant.
    pub fn external_periods(&self, tenant: Option<&TenantId>, has_users: bool) -> TimeRanges {
        let timeline = self.local_timeline(|cluster| {
            tenant.is_none_or(|tenant| cluster.belongs_to(tenant.as_str(), has_users))
        });
        timeline.times_of_any(|store| store > 0).without(&timeline.times_of(0))
    }

    fn local_timeline(&self, is_read: impl Fn(&ClusterConfig) -> bool) -> Arc<Timeline> {
        let local = MemberLayout::all(self).into_iter().find(MemberLayout::is_local);
        local.expect("the local cluster belongs to a member").timeline_with(self, is_read)
    }
}

impl Federation {
    /// Returns the label that queries add to the local series, if `federation.label` is set.
    pub fn own_label(&self) -> Option<&SourceLabel> {
        Some(&self.local_member().label).filter(|label| !label.name().is_empty())
    }

    /// Returns the times that the cluster with the index `cluster` serves, and the times that the other
    /// stores of its member serve, for the tenants of `origin`.
    pub(crate) fn times_of(&self, cluster: usize, origin: &Origin) -> (TimeRanges, TimeRanges) {
        let has_users = (self.has_users)();
        let times = |member: &MemberLayout| {
            let own = member.stores.iter().position(|store| *store == Some(cluster))?;
            let timeline = member.timeline_with(&self.config, |one| origin.reads(one, has_users));
            Some((timeline.times_of(own), timeline.times_of_any(|other| other != own)))
        };
        self.members.iter().find_map(times).expect("each cluster belongs to a member")
    }

    fn local_member(&self) -> &MemberLayout {
        let local = self.members.iter().find(|one| one.is_local());
        local.expect("the local cluster belongs to a member")
    }
}

/// The inputs from which a query builds the stores that it uses.
struct StoreContext {
    request: Arc<Request>,
    own: Store,
    evaluator: Evaluator,
}

impl StoreContext {
    /// Returns the labeled series of all members. `own` provides the series of the local cluster.
    fn union(&self, own: &Store) -> Arc<dyn SeriesSource> {
        let series = |one: &MemberLayout| {
            (one.label.clone(), one.store(&self.request, own, &self.evaluator).series)
        };
        Arc::new(Union::new(self.request.members().map(|(_, one)| series(one)).collect()))
    }
}

/// The evaluator of one member, which builds the member's store only if a query selects the member.
struct MemberDelegate {
    context: Arc<StoreContext>,
    member: usize,
}

impl Delegate for MemberDelegate {
    fn evaluate(&self, parts: Vec<Query>) -> PartOutputs {
        let StoreContext { request, own, evaluator } = &*self.context;
        let layout = &request.federation.members[self.member];
        layout.store(request, own, evaluator).delegate.evaluate(parts)
    }
}

impl Request {
    /// Returns the timeline of the local cluster alone, which also bounds its rule results.
    fn local_timeline(&self) -> Arc<Timeline> {
        Arc::new(self.federation.local_member().timeline(self).restricted(|store| store == 0))
    }

    /// Returns the members that the request reads, each with its index.
    fn members(&self) -> impl Iterator<Item = (usize, &MemberLayout)> {
        self.federation.members.iter().enumerate().filter(|(_, one)| one.is_read(self))
    }

    /// Returns the series of all clusters. `own` provides the local cluster's series.
    pub fn source(self: &Arc<Self>, own: &Store, evaluator: &Evaluator) -> DividedSource {
        let members = &self.federation.members;
        let Some(selectors) = &self.federation.local_selectors else {
            return members[0].store(self, own, evaluator).into();
        };
        let (results, others) = selectors.divide(&own.series);
        let results: Arc<dyn SeriesSource> = Arc::new(BoundedSource {
            request: Arc::clone(self),
            timeline: self.local_timeline(),
            stores: vec![results],
        });
        let context = Arc::new(StoreContext {
            request: Arc::clone(self),
            own: own.clone(),
            evaluator: evaluator.clone(),
        });
        let member = |(member, layout): (usize, &MemberLayout)| Member {
            labels: vec![layout.label.clone()],
            delegate: Arc::new(MemberDelegate { context: Arc::clone(&context), member }),
            guests: layout.is_local().then(|| Guests {
                label: layout.label.name().to_owned(),
                series: Arc::clone(&results),
            }),
        };
        let members = self.members().map(member).collect();
        let selectors = selectors.clone();
        let series = LazySource::new(move || -> Arc<dyn SeriesSource> {
            let others = context.union(&Store { series: others, ..context.own.clone() });
            let (request, plain) = (Arc::clone(&context.request), context.union(&context.own));
            Arc::new(FederatedSource { request, selectors, plain, results, others })
        });
        DividedSource { series: Arc::new(series), members }
    }

    /// Returns the series and label lists of all clusters. `own` provides the local cluster's lists.
    pub fn lists(self: &Arc<Self>, own: Arc<dyn ListSource>) -> Arc<dyn ListSource> {
        let members = &self.federation.members;
        let Some(selectors) = &self.federation.local_selectors else {
            return members[0].lists(self, &own);
        };
        let union = |own| {
            ListUnion::new(
                self.members().map(|(_, one)| (one.label.clone(), one.lists(self, &own))).collect(),
            )
        };
        let own: Arc<dyn ListSource> =
            Arc::new(BoundedLists::new(&self.local_timeline(), [(0, own)]));
        Arc::new(FederatedLists::new(selectors, &own, union))
    }
}
