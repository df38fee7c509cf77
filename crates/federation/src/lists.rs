//! Combines the series, label names and values, exemplars and metadata of several labeled sources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, try_join_all};
use varve_model::{Error, Exemplar, LabelSet, Labels, Matcher, Metadata, TimeRange};
use varve_promql::source::{MemoryBudget, Reservation};

use varve_promql::source::{SourceLabel, SourceSelector};
use varve_runtime::TimeSlice;

/// The parameters of a series or label list request.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// The series selectors. A series is included if it matches any of them. If there are none, all
    /// series are included.
    pub selectors: Vec<Vec<Matcher>>,
    /// Only series with samples in this range are included. `None` means all time.
    pub range: Option<TimeRange>,
    /// Number of results after which a source may stop. 0 means no limit.
    pub limit: usize,
}

impl ListQuery {
    /// Returns the time range, defaulting to all time.
    pub(crate) fn time(&self) -> TimeRange {
        self.range.unwrap_or(TimeRange::ALL)
    }
}

/// The result of a list request, with its memory reservations.
#[derive(Debug)]
pub struct ListResult<T> {
    /// The entries of the list.
    pub items: Vec<T>,
    /// The memory reservations for `items`. Keep them until the items are dropped.
    pub charges: Vec<Reservation>,
}

impl<T> Default for ListResult<T> {
    fn default() -> Self {
        Self { items: Vec::new(), charges: Vec::new() }
    }
}

/// A future that resolves to a list.
pub type ListFuture<T> = BoxFuture<'static, Result<ListResult<T>, Error>>;
/// A future that resolves to exemplars grouped by series.
pub type Exemplars = BoxFuture<'static, Result<Vec<(Labels, Vec<Exemplar>)>, Error>>;
/// A future that resolves to metadata grouped by metric family.
pub type FamilyMetadata = BoxFuture<'static, Result<BTreeMap<String, BTreeSet<Metadata>>, Error>>;

/// A source of series, label, exemplar and metadata lists.
pub trait ListSource: Send + Sync {
    /// Lists the label sets of matching series.
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels>;

    /// Lists the values of label `of` in matching series, or all label names if `of` is `None`.
    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String>;

    /// Returns the exemplars in `range` of series that match any of `selectors`.
    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars;

    /// Returns the metadata of `metric`, or of all metric families.
    fn metadata(&self, metric: Option<String>) -> FamilyMetadata;
}

/// The deduplicated union of the lists of several labeled sources.
#[derive(Clone)]
pub struct ListUnion(Arc<[(SourceLabel, Arc<dyn ListSource>)]>);

impl ListUnion {
    /// Creates the union of `sources`, each paired with its label.
    pub fn new(sources: Vec<(SourceLabel, Arc<dyn ListSource>)>) -> Self {
        Self(sources.into())
    }

    /// Returns the sources that can match, each with its rewritten selectors.
    fn matching_sources(
        &self,
        selectors: &[Vec<Matcher>],
    ) -> impl Iterator<Item = (&SourceLabel, &Arc<dyn ListSource>, Vec<SourceSelector>)> {
        self.0.iter().filter_map(|(label, source)| {
            let rewritten: Vec<SourceSelector> =
                selectors.iter().filter_map(|one| label.rewrite(one)).collect();
            (selectors.is_empty() || !rewritten.is_empty()).then_some((label, source, rewritten))
        })
    }

    async fn all_series(
        self,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<Labels>, Error> {
        let lists = self.matching_sources(&query.selectors).map(|(label, source, rewritten)| {
            let list = source.series(source_query(&query, &rewritten), Arc::clone(&budget));
            async move {
                let ListResult { items, charges } = list.await?;
                let (mut matching, mut slice) = (Vec::new(), TimeSlice::default());
                for own in &items {
                    let labels = label.add(own);
                    if is_match(&rewritten, &labels, own, &mut slice).await {
                        matching.push(labels);
                    }
                }
                Ok::<_, Error>(ListResult { items: matching, charges })
            }
        });
        let (mut all, mut charges) = (LabelSet::default(), Vec::new());
        for list in try_join_all(lists).await? {
            all.extend(list.items);
            charges.extend(list.charges);
        }
        Ok(ListResult { items: all.into_iter().collect(), charges })
    }

    async fn all_strings(
        self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> Result<ListResult<String>, Error> {
        let of = of.as_deref();
        let is_moved = |label: &SourceLabel| of.is_some() && label.moved() == of;
        if self
            .matching_sources(&query.selectors)
            .any(|(label, _, rewritten)| is_moved(label) || has_deferred(&rewritten))
        {
            // The sources cannot apply deferred matchers or list a renamed label, so fetch all
            // matching series and extract the strings from their labels.
            let query = ListQuery { limit: 0, ..query };
            let ListResult { items, charges } = self.clone().all_series(query, budget).await?;
            let mut all: BTreeSet<&str> = BTreeSet::new();
            for labels in &items {
                match of {
                    Some(name) => drop(all.insert(labels.get(name))),
                    None => all.extend(labels.iter().map(|(name, _)| name)),
                }
            }
            all.remove("");
            return Ok(ListResult { items: all.into_iter().map(str::to_owned).collect(), charges });
        }
        let lists = self.matching_sources(&query.selectors).map(|(label, source, rewritten)| {
            let is_label = of == Some(label.name());
            let mut query = source_query(&query, &rewritten);
            if is_label {
                // One result is enough to show that the source has a matching series.
                query.limit = 1;
            }
            let name = of.filter(|_| !is_label).map(str::to_owned);
            let list = source.strings(name, query, Arc::clone(&budget));
            async move {
                let mut list = list.await?;
                let value = Some(label.value()).filter(|value| !value.is_empty());
                match of {
                    _ if list.items.is_empty() => {}
                    None => {
                        let is_moved = list.items.iter().any(|name| name == label.name());
                        list.items.retain(|name| name != label.name());
                        let moved = label.moved().filter(|_| is_moved);
                        let added = value.map(|_| label.name());
                        list.items.extend(moved.into_iter().chain(added).map(str::to_owned));
                    }
                    Some(_) if is_label => list.items = Vec::from_iter(value.map(str::to_owned)),
                    Some(_) => {}
                }
                Ok::<_, Error>(list)
            }
        });
        let (mut all, mut charges) = (BTreeSet::new(), Vec::new());
        for list in try_join_all(lists).await? {
            all.extend(list.items);
            charges.extend(list.charges);
        }
        Ok(ListResult { items: all.into_iter().collect(), charges })
    }
}

impl ListSource for ListUnion {
    fn series(&self, query: ListQuery, budget: Arc<dyn MemoryBudget>) -> ListFuture<Labels> {
        self.clone().all_series(query, budget).boxed()
    }

    fn strings(
        &self,
        of: Option<String>,
        query: ListQuery,
        budget: Arc<dyn MemoryBudget>,
    ) -> ListFuture<String> {
        self.clone().all_strings(of, query, budget).boxed()
    }

    fn exemplars(&self, selectors: Vec<Vec<Matcher>>, range: TimeRange) -> Exemplars {
        let all: Vec<_> = self
            .matching_sources(&selectors)
            .map(|(label, source, rewritten)| {
                let exemplars = source.exemplars(matchers(&rewritten), range);
                let label = label.clone();
                async move {
                    let (mut matching, mut slice) = (Vec::new(), TimeSlice::default());
                    for (own, exemplars) in exemplars.await? {
                        let labels = label.add(&own);
                        if is_match(&rewritten, &labels, &own, &mut slice).await {
                            matching.push((labels, exemplars));
                        }
                    }
                    Ok::<_, Error>(matching)
                }
            })
            .collect();
        async move { Ok(try_join_all(all).await?.into_iter().flatten().collect()) }.boxed()
    }

    fn metadata(&self, metric: Option<String>) -> FamilyMetadata {
        merge_metadata(self.0.iter().map(|(_, source)| source.metadata(metric.clone())).collect())
    }
}

/// Merges lists into one sorted list without duplicates.
pub(crate) async fn merge_lists<T: Ord>(lists: Vec<ListFuture<T>>) -> Result<ListResult<T>, Error> {
    let mut all = ListResult::default();
    for ListResult { items, charges } in try_join_all(lists).await? {
        all.items.extend(items);
        all.charges.extend(charges);
    }
    all.items.sort_unstable();
    all.items.dedup();
    Ok(all)
}

/// Groups exemplars by series, sorted by time and without duplicates.
pub(crate) fn merge_exemplars(
    lists: impl IntoIterator<Item = (Labels, Vec<Exemplar>)>,
) -> BTreeMap<Labels, Vec<Exemplar>> {
    let mut all: BTreeMap<Labels, Vec<Exemplar>> = BTreeMap::new();
    for (labels, exemplars) in lists {
        all.entry(labels).or_default().extend(exemplars);
    }
    for exemplars in all.values_mut() {
        exemplars.sort_by_key(|exemplar| exemplar.timestamp);
        exemplars.dedup();
    }
    all
}

/// Merges the metadata of several sources by metric family.
pub(crate) fn merge_metadata(lists: Vec<FamilyMetadata>) -> FamilyMetadata {
    async move {
        let mut families: BTreeMap<String, BTreeSet<Metadata>> = BTreeMap::new();
        for (family, metadata) in try_join_all(lists).await?.into_iter().flatten() {
            families.entry(family).or_default().extend(metadata);
        }
        Ok(families)
    }
    .boxed()
}

/// Returns whether a series returned by a source also passes the deferred matchers.
async fn is_match(
    rewritten: &[SourceSelector],
    labels: &Labels,
    own: &Labels,
    slice: &mut TimeSlice,
) -> bool {
    if !has_deferred(rewritten) {
        return true;
    }
    for one in rewritten {
        if slice.run(Matcher::all_in_steps(one.deferred(), |name| labels.get(name))).await
            && slice.run(Matcher::all_in_steps(&one.matchers, |name| own.get(name))).await
        {
            return true;
        }
    }
    false
}

fn has_deferred(rewritten: &[SourceSelector]) -> bool {
    rewritten.iter().any(SourceSelector::has_deferred)
}

fn matchers(rewritten: &[SourceSelector]) -> Vec<Vec<Matcher>> {
    rewritten.iter().map(|one| one.matchers.clone()).collect()
}

/// Builds the query to send to a source.
fn source_query(query: &ListQuery, rewritten: &[SourceSelector]) -> ListQuery {
    // Drop the limit if results are filtered later, since any number of them may be discarded.
    let limit = if has_deferred(rewritten) { 0 } else { query.limit };
    ListQuery { selectors: matchers(rewritten), limit, range: query.range }
}
