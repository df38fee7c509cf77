//! Collects the rule groups from files and from the bucket, and expands `for_each` into one group
//! per label value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use varve_model::TenantId;

use crate::for_each::{CLUSTER_LABEL, LabelQuery, LabelValues};
use crate::rules::{CachedFile, ForEachValue, Group, GroupConfig, GroupKey, RuleStore, paths};
use crate::{RuleFiles, Ruler};

/// Interval between reads of the uploaded rules, in case a change notification was lost.
const UPLOADED_REFRESH_INTERVAL: Duration = Duration::from_secs(600);

/// Rule groups by key.
pub(crate) type Groups = BTreeMap<GroupKey, Arc<Group>>;

/// The rules read from files and from the bucket, cached between discovery runs.
pub(crate) struct DiscoveryCache {
    store: RuleStore,
    uploaded: BTreeMap<(TenantId, String), Vec<GroupConfig>>,
    uploaded_read_at: Option<Instant>,
    files: HashMap<PathBuf, CachedFile>,
    /// The `for_each` values, by tenant and label.
    label_values: BTreeMap<(TenantId, String), LabelValues>,
    /// Whether any discovery has read all uploaded rules and `for_each` values.
    pub(crate) has_succeeded: bool,
    /// The result of the last discovery.
    groups: Groups,
    /// Path patterns for which a warning about missing files has been logged.
    unmatched: BTreeSet<String>,
}

/// A collector for the groups of one discovery run. It also has the groups of the previous run, as
/// a fallback.
struct GroupCollector<'a> {
    previous: &'a Groups,
    groups: Groups,
}

/// An entry of `ruler.rule_files`, and the paths that currently match it.
struct FileSource<'a> {
    files: &'a RuleFiles,
    tenant: TenantId,
    paths: Vec<PathBuf>,
}

impl DiscoveryCache {
    pub(crate) fn new(store: RuleStore) -> Self {
        Self {
            store,
            uploaded: BTreeMap::new(),
            uploaded_read_at: None,
            unmatched: BTreeSet::new(),
            files: HashMap::new(),
            label_values: BTreeMap::new(),
            has_succeeded: false,
            groups: BTreeMap::new(),
        }
    }

    /// Forces the next discovery to read the uploaded rules again.
    pub(crate) fn invalidate_uploaded(&mut self) {
        self.uploaded_read_at = None;
    }

    /// Returns the groups in the files of `source`, each with the path of its file.
    fn configs<'a>(&'a self, source: &FileSource<'_>) -> Vec<(&'a PathBuf, &'a GroupConfig)> {
        let files = source.paths.iter().filter_map(|path| self.files.get_key_value(path));
        files.flat_map(|(path, file)| file.groups.iter().map(move |group| (path, group))).collect()
    }

    /// Returns the `for_each` values of `source`, or a single `None` if `for_each` is not set.
    fn for_each_values(&self, source: &FileSource<'_>) -> Vec<Option<ForEachValue>> {
        let Some(label) = &source.files.for_each else { return vec![None] };
        let values = self.label_values.get(&(source.tenant.clone(), label.clone()));
        let each =
            |value: &String| Some(ForEachValue { label: label.clone(), value: value.clone() });
        values.into_iter().flat_map(LabelValues::active).map(each).collect()
    }

    /// Returns the recorded metrics that do not keep a value of `label` active.
    ///
    /// Only senders create clusters, so no rule output counts for `cluster`. Other labels may come
    /// from recording rules, so only the output of the `for_each` groups is excluded.
    fn recorded_metrics(
        &self,
        sources: &[FileSource<'_>],
        (tenant, label): &(TenantId, String),
    ) -> BTreeSet<String> {
        let is_cluster = label == CLUSTER_LABEL;
        let sources = sources.iter().filter(|source| {
            source.tenant == *tenant
                && (is_cluster || source.files.for_each.as_ref() == Some(label))
        });
        let in_files = sources.flat_map(|source| self.configs(source)).map(|(_, group)| group);
        let uploaded = self.uploaded.iter().filter(|((owner, _), _)| is_cluster && owner == tenant);
        let groups = in_files.chain(uploaded.flat_map(|(_, groups)| groups));
        let names = groups.flat_map(|group| &group.rules).map(|rule| rule.record.clone());
        names.filter(|name| !name.is_empty()).collect()
    }
}

impl Ruler {
    /// Returns the groups of all tenants, regardless of which ruler owns them.
    pub(crate) async fn discover(&self, cache: &mut DiscoveryCache) -> Groups {
        let mut errors = Vec::new();
        let mut sources = Vec::new();
        for files in &self.config.rule_files {
            let matched = paths(Path::new(&files.path));
            if matched.is_empty() && cache.unmatched.insert(files.path.clone()) {
                let absolute_path = std::path::absolute(&files.path).unwrap_or_default();
                tracing::warn!(
                    path = files.path,
                    ?absolute_path,
                    "no file matches this entry of ruler.rule_files"
                );
            }
            for path in &matched {
                let cached = cache.files.entry(path.clone()).or_default();
                cached.refresh(path);
                let message = |e| format!("failed to load rule file {}: {e}", path.display());
                errors.extend(cached.error.as_ref().map(message));
            }
            let tenant = files.tenant.as_deref().and_then(|name| TenantId::new(name).ok());
            let tenant = tenant.unwrap_or_else(TenantId::anonymous);
            sources.push(FileSource { files, tenant, paths: matched });
        }
        let file_errors = errors.len();
        let now = self.shared.clock.monotonic();
        if cache.uploaded_read_at.is_none_or(|uploaded_read_at| {
            now.saturating_duration_since(uploaded_read_at) > UPLOADED_REFRESH_INTERVAL
        }) {
            match cache.store.read().await {
                Ok(uploaded) => (cache.uploaded, cache.uploaded_read_at) = (uploaded, Some(now)),
                Err(error) => errors.push(format!("failed to load uploaded rules: {error}")),
            }
        }
        // The cached uploads of a purged tenant must not return if its name is restored.
        cache.uploaded.retain(|(tenant, _), _| !self.shared.tenants.deleted.is_purged(tenant));
        self.refresh_label_values(cache, &sources, &mut errors).await;
        cache.has_succeeded |= errors.len() == file_errors;

        let previous = std::mem::take(&mut cache.groups);
        let mut collector = GroupCollector { previous: &previous, groups: BTreeMap::new() };
        for source in &sources {
            let each = cache.for_each_values(source);
            for (path, config) in cache.configs(source) {
                for each in &each {
                    let (tenant, file) = (source.tenant.clone(), path.display().to_string());
                    let name = config.name.clone();
                    let key = GroupKey { tenant, file, name, each: each.clone() };
                    self.add_group(key, config, &mut collector, &mut errors);
                }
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
        if self.shared.tenants.deleted.is_purged(&key.tenant) {
            return;
        }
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

    /// Updates the values of each `for_each` label. If a query fails, the previous values stay.
    async fn refresh_label_values(
        &self,
        cache: &mut DiscoveryCache,
        sources: &[FileSource<'_>],
        errors: &mut Vec<String>,
    ) {
        let keys: BTreeSet<(TenantId, String)> = sources
            .iter()
            .filter_map(|source| Some((source.tenant.clone(), source.files.for_each.clone()?)))
            .collect();
        for key in keys {
            let ((tenant, label), recorded) = (&key, cache.recorded_metrics(sources, &key));
            let query = LabelQuery { shared: &self.shared, tenant, label, recorded };
            if let Err(error) =
                cache.label_values.entry(key.clone()).or_default().refresh(&query).await
            {
                errors.push(format!("failed to query the values of label {label:?}: {error}"));
            }
        }
    }
}
