//! Collects the rule groups from files and from the bucket, and expands `for_each` into one group
//! per label value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use varve_model::{Error, TenantId, TimeRange};
use varve_service::SeriesQuery;

use crate::rules::{CachedFile, ForEachValue, Group, GroupConfig, GroupKey, RuleStore, paths};
use crate::{RuleFiles, Ruler};

/// Interval between reads of the uploaded rules, in case a change notification was lost.
const UPLOADED_REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// A `for_each` label value is active if it has samples within this time.
const LABEL_LOOKBACK_MS: i64 = 3_600_000;

/// The rules read from files and from the bucket, cached between discovery runs.
pub(crate) struct DiscoveryCache {
    store: RuleStore,
    uploaded: BTreeMap<(TenantId, String), Vec<GroupConfig>>,
    uploaded_read_at: Option<Instant>,
    files: HashMap<PathBuf, CachedFile>,
    /// The result of the last discovery.
    groups: BTreeMap<GroupKey, Arc<Group>>,
    /// Path patterns for which a warning about missing files has been logged.
    unmatched: BTreeSet<String>,
}

/// A collector for the groups of one discovery run. It also has the groups of the previous run, as
/// a fallback.
struct GroupCollector<'a> {
    previous: &'a BTreeMap<GroupKey, Arc<Group>>,
    groups: BTreeMap<GroupKey, Arc<Group>>,
}

impl DiscoveryCache {
    pub(crate) fn new(store: RuleStore) -> Self {
        Self {
            store,
            uploaded: BTreeMap::new(),
            uploaded_read_at: None,
            unmatched: BTreeSet::new(),
            files: HashMap::new(),
            groups: BTreeMap::new(),
        }
    }

    /// Forces the next discovery to read the uploaded rules again.
    pub(crate) fn invalidate_uploaded(&mut self) {
        self.uploaded_read_at = None;
    }
}

impl Ruler {
    /// Returns the groups of all tenants, regardless of which ruler owns them.
    pub(crate) async fn discover(
        &self,
        cache: &mut DiscoveryCache,
    ) -> BTreeMap<GroupKey, Arc<Group>> {
        let mut errors = Vec::new();
        let previous = std::mem::take(&mut cache.groups);
        let mut collector = GroupCollector { previous: &previous, groups: BTreeMap::new() };
        for files in &self.config.rule_files {
            let tenant = files.tenant.as_deref().and_then(|name| TenantId::new(name).ok());
            let tenant = tenant.unwrap_or_else(TenantId::anonymous);
            let each = self.for_each_values(files, &tenant, &mut errors).await;
            let matched = paths(Path::new(&files.path));
            if matched.is_empty() && cache.unmatched.insert(files.path.clone()) {
                let absolute_path = std::path::absolute(&files.path).unwrap_or_default();
                tracing::warn!(
                    path = files.path,
                    ?absolute_path,
                    "no file matches this entry of ruler.rule_files"
                );
            }
            for path in matched {
                let file = path.display().to_string();
                let cached = cache.files.entry(path.clone()).or_default();
                cached.refresh(&path);
                errors.extend(
                    cached
                        .error
                        .iter()
                        .map(|error| format!("failed to load rule file {file}: {error}")),
                );
                for config in &cached.groups {
                    for each in &each {
                        let (tenant, file) = (tenant.clone(), file.clone());
                        let name = config.name.clone();
                        let key = GroupKey { tenant, file, name, each: each.clone() };
                        self.add_group(key, config, &mut collector, &mut errors);
                    }
                }
            }
        }
        let now = self.shared.clock.monotonic();
        if cache.uploaded_read_at.is_none_or(|uploaded_read_at| {
            now.saturating_duration_since(uploaded_read_at) > UPLOADED_REFRESH_INTERVAL
        }) {
            match cache.store.read().await {
                Ok(uploaded) => (cache.uploaded, cache.uploaded_read_at) = (uploaded, Some(now)),
                Err(error) => errors.push(format!("failed to load uploaded rules: {error}")),
            }
        }
        for ((tenant, namespace), groups) in &cache.uploaded {
            for config in groups {
                let (tenant, file, name) = (tenant.clone(), namespace.clone(), config.name.clone());
                let key = GroupKey { tenant, file, name, each: None };
                self.add_group(key, config, &mut collector, &mut errors);
            }
        }
        self.shared.metrics.load_errors.set(errors.len() as i64);
        let logged = std::mem::replace(&mut *self.load_errors.lock(), errors.clone());
        for text in errors.iter().filter(|text| !logged.contains(text)) {
            tracing::error!("{text}; keeping the last valid rules");
        }
        cache.groups.clone_from(&collector.groups);
        collector.groups
    }

    /// Compiles and adds a group. If the group is invalid, its previous version is kept.
    fn add_group(
        &self,
        key: GroupKey,
        config: &GroupConfig,
        GroupCollector { previous, groups }: &mut GroupCollector<'_>,
        errors: &mut Vec<String>,
    ) {
        let previous = previous.get(&key).map(Arc::clone);
        if let Some(previous) = previous.as_ref().filter(|previous| previous.config == *config) {
            groups.insert(key, Arc::clone(previous));
            return;
        }
        let parse_options = self.shared.storage.parse_options();
        match Group::new(key.clone(), config, &self.config, &parse_options) {
            Ok(group) => drop(groups.insert(key, Arc::new(group))),
            Err(error) => {
                errors.push(format!("failed to load rule file {}: {error}", key.file));
                groups.extend(previous.map(|previous| (key, previous)));
            }
        }
    }

    /// Returns the `for_each` values for `files`, or a single `None` if `for_each` is not set. If
    /// the query fails, returns the values of the running groups.
    async fn for_each_values(
        &self,
        files: &RuleFiles,
        tenant: &TenantId,
        errors: &mut Vec<String>,
    ) -> Vec<Option<ForEachValue>> {
        let Some(label) = &files.for_each else { return vec![None] };
        match self.recent_label_values(tenant, label).await {
            Ok(values) => {
                let each = |value| Some(ForEachValue { label: label.clone(), value });
                values.into_iter().map(each).collect()
            }
            Err(error) => {
                errors.push(format!("failed to query the values of label {label:?}: {error}"));
                let runners = self.runners(tenant).into_iter();
                let mut each: Vec<Option<ForEachValue>> =
                    runners.map(|runner| runner.group().key.each.clone()).collect();
                each.retain(|each| each.as_ref().is_some_and(|each| each.label == *label));
                each.sort();
                each.dedup();
                each
            }
        }
    }

    /// Returns the values of the label that have recent samples. For the `cluster` label, also
    /// returns the clusters whose evaluation is paused.
    async fn recent_label_values(
        &self,
        tenant: &TenantId,
        label: &str,
    ) -> Result<BTreeSet<String>, Error> {
        let now = self.shared.clock.now_ms();
        let range = Some(TimeRange { start: now - LABEL_LOOKBACK_MS, end: now });
        let query = SeriesQuery { range, ..SeriesQuery::default() };
        let querier = &self.shared.storage.querier;
        let response = querier.label_values(tenant.clone(), label.to_owned(), query).await?;
        let mut batches = response.value;
        let applies = |paused_tenant: &TenantId| paused_tenant == tenant && label == "cluster";
        let mut values: BTreeSet<String> = {
            let paused = self.shared.paused_clusters.borrow();
            let paused =
                paused.iter().flatten().filter(|(paused_tenant, _)| applies(paused_tenant));
            paused.map(|(_, cluster)| cluster.clone()).collect()
        };
        while let Some(batch) = batches.next().await {
            values.extend(batch?.0);
        }
        Ok(values)
    }
}
