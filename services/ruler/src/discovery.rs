//! Collects the rule groups from files, Kubernetes objects and the bucket, and expands `for_each`
//! into one group per label value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::timeout;
use varve_model::{Error, ErrorKind, TenantId};

use crate::Ruler;
use crate::for_each::{CLUSTER_LABEL, LabelKey, LabelQuery, LabelValues};
use crate::kubernetes::Selection;
use crate::limits::weight;
use crate::rule_quota::{self, Candidate};
use crate::rules::{CachedFile, ForEachValue, Group, GroupConfig, GroupKey, UploadedGroups, paths};

/// Timeout for updating the values of one `for_each` label.
const LABEL_VALUES_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of `for_each` labels that are updated concurrently.
const LABEL_CONCURRENCY: usize = 16;

/// Rule groups by key.
pub(crate) type Groups = BTreeMap<GroupKey, Arc<Group>>;

/// The `for_each` values with which a discovery expands its groups.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ForEachValues {
    /// The values that had groups before this process started. They need no query.
    Previous,
    /// The values that are active now.
    Current,
}

/// The rules read from files and from the bucket, cached between discovery runs.
#[derive(Default)]
pub(crate) struct DiscoveryCache {
    uploaded: Arc<UploadedGroups>,
    files: HashMap<PathBuf, CachedFile>,
    /// The `for_each` values.
    label_values: BTreeMap<LabelKey, LabelValues>,
    /// Whether any discovery has read all uploaded rules and `for_each` values.
    pub(crate) has_succeeded: bool,
    /// Whether the last discovery has read all sources without errors.
    pub(crate) is_complete: bool,
    /// The result of the last discovery.
    groups: Arc<Groups>,
    /// The sources that the last discovery read.
    sources: Vec<Source>,
}

/// A group as its source defines it, before `for_each` is expanded.
#[derive(Clone)]
pub(crate) struct GroupDefinition {
    /// The name of the group's file, Kubernetes object or namespace.
    pub(crate) file: String,
    pub(crate) for_each: Option<String>,
    pub(crate) config: GroupConfig,
}

/// A collector for the groups of one discovery run. It also has the groups of the previous run, as
/// a fallback.
struct GroupCollector<'a> {
    previous: &'a Groups,
    groups: Groups,
}

/// The current content of an entry of `ruler.rule_files`, or of a selection of Kubernetes objects.
struct Source {
    tenant: TenantId,
    for_each: Option<String>,
    /// Whether the groups count toward `max_rules`. Only rule files without `for_each` do not.
    is_limited: bool,
    /// The name and the groups of each file or object.
    files: Vec<(String, Vec<GroupConfig>)>,
}

impl Source {
    /// Returns the groups, each with the name of its file or object.
    fn configs(&self) -> impl Iterator<Item = (&String, &GroupConfig)> {
        self.files.iter().flat_map(|(file, groups)| groups.iter().map(move |group| (file, group)))
    }

    /// Returns the key of the `for_each` values of one of the groups, if `for_each` is set.
    fn label_key(&self, group: &GroupConfig) -> Option<LabelKey> {
        let (tenant, label) = (self.tenant.clone(), self.for_each.clone()?);
        Some(LabelKey { sources: group.source_tenants.resolve(&tenant), tenant, label })
    }

    /// Returns whether the API lists one of the groups under the file and name of the uploaded group
    /// `key`.
    fn conflicts_with(&self, key: &GroupKey) -> bool {
        let is_same_file = |file: &str| match (key.file.strip_prefix(file), &self.for_each) {
            (Some(""), _) => true,
            (Some(suffix), Some(label)) => suffix.starts_with(&format!(" ({label}=")),
            _ => false,
        };
        self.tenant == key.tenant
            && self.configs().any(|(file, group)| group.name == key.name && is_same_file(file))
    }
}

impl DiscoveryCache {
    /// Returns the active values of each `for_each` label.
    fn for_each_values(&self) -> BTreeMap<&LabelKey, Vec<Option<ForEachValue>>> {
        let entries = self.label_values.iter().map(|(key, values)| {
            let each = |value: &String| {
                Some(ForEachValue { label: key.label.clone(), value: value.clone() })
            };
            (key, values.active().into_iter().map(each).collect())
        });
        entries.collect()
    }

    /// Returns the recorded metrics that do not keep a value of the label active.
    ///
    /// Only senders create clusters, so no rule output counts for `cluster`. Other labels may come
    /// from recording rules, so only the output of the `for_each` groups is excluded.
    fn recorded_metrics(&self, sources: &[Source], key: &LabelKey) -> BTreeSet<String> {
        let (label, is_cluster) = (&key.label, key.label == CLUSTER_LABEL);
        let is_read = |tenant: &TenantId| key.sources.binary_search(tenant).is_ok();
        let sources = sources.iter().filter(|source| {
            is_read(&source.tenant) && (is_cluster || source.for_each.as_ref() == Some(label))
        });
        let in_files = sources.flat_map(Source::configs).map(|(_, group)| group);
        let uploaded = self.uploaded.iter().filter(|((owner, _), _)| is_cluster && is_read(owner));
        let groups = in_files.chain(uploaded.flat_map(|(_, groups)| groups));
        let names = groups.flat_map(|group| &group.rules).map(|rule| rule.record.clone());
        names.filter(|name| !name.is_empty()).collect()
    }
}

impl Ruler {
    /// Returns the groups of all tenants, regardless of which ruler owns them. The result is the
    /// same allocation as long as no group changes.
    pub(crate) async fn discover(
        &self,
        cache: &mut DiscoveryCache,
        values: ForEachValues,
    ) -> Arc<Groups> {
        let mut errors = Vec::new();
        // Problems that are reported like errors, although all sources were read completely.
        let mut ignored = Vec::new();
        let mut sources = Vec::new();
        for files in &self.shared.config.rule_files {
            let matched = paths(Path::new(&files.path));
            if matched.is_empty() {
                let pattern = std::path::absolute(&files.path).unwrap_or_default();
                ignored.push(format!(
                    "no file matches {} (ruler.rule_files); add a rule file or remove the entry",
                    pattern.display()
                ));
            }
            let mut contents = Vec::new();
            for path in &matched {
                let cached = cache.files.entry(path.clone()).or_default();
                cached.refresh(path);
                let message = |e| format!("failed to load rule file {}: {e}", path.display());
                errors.extend(cached.error.as_ref().map(message));
                contents.push((path.display().to_string(), cached.groups.clone()));
            }
            let tenant = files.tenant.as_deref().and_then(|name| TenantId::new(name).ok());
            let tenant = tenant.unwrap_or_else(TenantId::anonymous);
            let (for_each, is_limited) = (files.for_each.clone(), files.for_each.is_some());
            sources.push(Source { tenant, for_each, is_limited, files: contents });
        }
        let file_errors = errors.len();
        for selection in &self.selections {
            // A node without the ruler role does not poll Kubernetes, so it needs the latest
            // objects that a ruler has saved.
            if !self.has_role {
                selection.invalidate();
            }
            errors.extend(selection.restore(&self.shared).await.err());
            let (tenant, for_each) = (selection.tenant.clone(), selection.for_each.clone());
            sources.push(Source { tenant, for_each, is_limited: true, files: selection.files() });
        }
        if !self.has_role {
            self.uploaded.refresh().await;
        }
        errors.extend(self.uploaded.error());
        self.uploaded.remove_tenants(|tenant| self.shared.tenants.deleted.is_purged(tenant));
        let uploaded = self.uploaded.groups();
        cache.uploaded = uploaded.clone().unwrap_or_default();
        errors.extend(self.refresh_label_values(cache, &sources, values, &mut ignored).await);
        cache.has_succeeded |=
            values == ForEachValues::Current && errors.len() == file_errors && uploaded.is_some();

        let previous = Arc::clone(&cache.groups);
        let mut collector = GroupCollector { previous: &previous, groups: BTreeMap::new() };
        let mut candidates = Vec::new();
        let values = cache.for_each_values();
        for source @ Source { tenant, .. } in &sources {
            for (file, config) in source.configs() {
                let values = source.label_key(config).map_or(&[None][..], |key| &values[&key]);
                match source.is_limited {
                    true => candidates.push(Candidate { tenant, file, config, values }),
                    false => {
                        let key = plain_key(tenant, file, config);
                        self.add_group(key, config, &mut collector, &mut errors);
                    }
                }
            }
        }
        for ((tenant, file), groups) in &*cache.uploaded {
            self.shared.tenants.add_existing(tenant);
            for config in groups {
                let key = plain_key(tenant, file, config);
                match sources.iter().any(|source| source.conflicts_with(&key)) {
                    true => ignored.push(format!("ignoring an upload: {}", conflict(&key))),
                    false => candidates.push(Candidate { tenant, file, config, values: &[None] }),
                }
            }
        }
        let (selected, over_limit) = rule_quota::select(&candidates, &previous, &self.shared);
        for (key, config) in selected {
            self.add_group(key, config, &mut collector, &mut errors);
        }
        ignored.extend(over_limit);
        let truncated = cache.label_values.iter().filter(|(_, values)| values.is_truncated);
        ignored.extend(truncated.map(|(LabelKey { tenant, label, .. }, _)| {
            format!(
                "ignoring new values of the for_each label {label:?} of tenant {tenant}: their \
                 groups would exceed the limit of {} rules (max_rules)",
                (self.shared.limits)(tenant).max_rules
            )
        }));
        cache.is_complete = errors.is_empty()
            && uploaded.is_some()
            && self.selections.iter().all(Selection::is_known);
        errors.extend(ignored);
        self.shared.metrics.load_errors.set(errors.len() as i64);
        let logged = std::mem::replace(&mut *self.load_errors.lock(), errors.clone());
        for text in errors.iter().filter(|text| !logged.contains(text)) {
            tracing::error!("{text}");
        }
        cache.sources = sources;
        let groups = collector.groups;
        if !groups.values().map(Arc::as_ptr).eq(previous.values().map(Arc::as_ptr)) {
            cache.groups = Arc::new(groups);
        }
        Arc::clone(&cache.groups)
    }

    /// Returns the current definitions of a tenant's groups, including the `for_each` groups whose
    /// label has no active value.
    pub(crate) async fn group_definitions(&self, tenant: &TenantId) -> Vec<GroupDefinition> {
        let mut cache = self.discovery.lock().await;
        self.discover(&mut cache, ForEachValues::Current).await;
        let mut definitions = Vec::new();
        let mut add = |file: &String, for_each: Option<&String>, config: &GroupConfig| {
            let (file, for_each, config) = (file.clone(), for_each.cloned(), config.clone());
            definitions.push(GroupDefinition { file, for_each, config });
        };
        for source in cache.sources.iter().filter(|source| source.tenant == *tenant) {
            source.configs().for_each(|(file, config)| add(file, source.for_each.as_ref(), config));
        }
        for ((_, namespace), groups) in cache.uploaded.iter().filter(|(key, _)| key.0 == *tenant) {
            groups.iter().for_each(|config| add(namespace, None, config));
        }
        definitions
    }

    /// Returns the recorded metrics that do not keep a `for_each` value active.
    pub(crate) async fn recorded_metrics(&self, key: &LabelKey) -> BTreeSet<String> {
        let cache = self.discovery.lock().await;
        cache.recorded_metrics(&cache.sources, key)
    }

    /// Checks that an upload would not replace a group from a file or from Kubernetes.
    ///
    /// # Errors
    /// Returns `Conflict` otherwise.
    pub(crate) async fn check_not_configured(&self, key: &GroupKey) -> Result<(), Error> {
        let mut cache = self.discovery.lock().await;
        if !*self.shared.is_ready.borrow() {
            self.discover(&mut cache, ForEachValues::Previous).await;
        }
        match cache.sources.iter().any(|source| source.conflicts_with(key)) {
            true => Err(Error::new(ErrorKind::Conflict, conflict(key))),
            false => Ok(()),
        }
    }

    /// Returns the part of a tenant's `max_rules` that Kubernetes objects and `for_each` groups use.
    pub(crate) async fn configured_weight(&self, tenant: &TenantId) -> usize {
        let cache = self.discovery.lock().await;
        let is_limited = |key: &GroupKey| {
            key.each.is_some()
                || cache.sources.iter().any(|s| s.is_limited && s.conflicts_with(key))
        };
        let groups = cache.groups.values().filter(|group| group.key.tenant == *tenant);
        groups.filter(|group| is_limited(&group.key)).map(|group| weight(&group.config)).sum()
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
        match self.shared.compile(key.clone(), config) {
            Ok(group) => drop(groups.insert(key, Arc::new(group))),
            Err(error) => {
                errors.push(format!("failed to load rule file {}: {error}", key.file));
                groups.extend(previous.map(|previous| (key, previous)));
            }
        }
    }

    /// Updates the values of each `for_each` label, and returns the errors. If a query fails, the
    /// previous values stay. They also stay if the groups may not read their source tenants, which adds
    /// a message to `ignored`.
    async fn refresh_label_values(
        &self,
        cache: &mut DiscoveryCache,
        sources: &[Source],
        values: ForEachValues,
        ignored: &mut Vec<String>,
    ) -> Vec<String> {
        let mut groups = BTreeMap::<LabelKey, Vec<(&str, &str)>>::new();
        for source in sources {
            for (file, config) in source.configs() {
                let Some(key) = source.label_key(config) else { break };
                groups.entry(key).or_default().push((file, &config.name));
            }
        }
        let recorded: Vec<_> =
            groups.keys().map(|key| cache.recorded_metrics(sources, key)).collect();
        let mut previous = std::mem::take(&mut cache.label_values);
        let entry = |key: &LabelKey| (key.clone(), previous.remove(key).unwrap_or_default());
        cache.label_values = groups.keys().map(entry).collect();
        let mut refreshes = Vec::new();
        for ((key, known), recorded) in cache.label_values.iter_mut().zip(recorded) {
            let LabelKey { tenant, label, .. } = key;
            let others = groups.iter().filter(|(other, _)| {
                (&other.tenant, &other.label) == (tenant, label) && other.sources != key.sources
            });
            let other_groups = others.flat_map(|(_, names)| names).copied().collect();
            let query = LabelQuery { shared: &self.shared, key, other_groups, recorded };
            match (self.shared.storage.access.check(tenant, &key.sources), values) {
                (Ok(()), ForEachValues::Current) => refreshes.push(refresh_label(known, query)),
                (Ok(()), ForEachValues::Previous) => known.restore(&query),
                (Err(cause), _) => {
                    known.restore(&query);
                    ignored.push(format!(
                        "ignoring new values of the for_each label {label:?} of tenant {tenant}: {cause}"
                    ));
                }
            }
        }
        let results: Vec<_> = stream::iter(refreshes).buffered(LABEL_CONCURRENCY).collect().await;
        results.into_iter().filter_map(Result::err).collect()
    }
}

async fn refresh_label(values: &mut LabelValues, query: LabelQuery<'_>) -> Result<(), String> {
    let cause = match timeout(LABEL_VALUES_TIMEOUT, values.refresh(&query)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(error)) => error.message,
        Err(_) => format!("timed out after {LABEL_VALUES_TIMEOUT:?}"),
    };
    Err(format!("failed to query the values of label {:?}: {cause}", query.key.label))
}

/// Returns the key of a group without `for_each`.
fn plain_key(tenant: &TenantId, file: &str, config: &GroupConfig) -> GroupKey {
    GroupKey {
        tenant: tenant.clone(),
        file: file.to_owned(),
        name: config.name.clone(),
        each: None,
    }
}

fn conflict(GroupKey { tenant, file, name, .. }: &GroupKey) -> String {
    format!(
        "group {name:?} of tenant {tenant} in {file:?} is defined by ruler.rule_files or \
         ruler.kubernetes; upload the group to another namespace"
    )
}
