//! Collects the rule groups from files, Kubernetes objects and the bucket, and expands `for_each`
//! into one group per label value.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::iter::repeat;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::time::timeout;
use varve_model::{Error, ErrorKind, TenantId};

use crate::Ruler;
use crate::config::tenant_or_default;
use crate::for_each::{CLUSTER_LABEL, LabelKey, LabelQuery, LabelValues};
use crate::group::Shared;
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
    /// The groups that the last discovery read from files and Kubernetes objects.
    configured: Vec<GroupDefinition>,
}

/// A group as its source defines it, before `for_each` is expanded.
#[derive(Clone)]
pub(crate) struct GroupDefinition {
    /// The key without a `for_each` value.
    pub(crate) key: GroupKey,
    pub(crate) for_each: Option<String>,
    pub(crate) config: GroupConfig,
    /// Whether the group counts toward `max_rules`. Only rule files without `for_each` do not.
    is_limited: bool,
}

impl GroupDefinition {
    pub(crate) fn new(
        tenant: &TenantId,
        file: &str,
        for_each: Option<&String>,
        config: GroupConfig,
    ) -> Self {
        let key = GroupKey::new(tenant, file, &config.name);
        Self { key, for_each: for_each.cloned(), config, is_limited: true }
    }

    /// Returns the key of the group's `for_each` values, if `for_each` is set.
    fn label_key(&self) -> Option<LabelKey> {
        let (tenant, label) = (self.key.tenant.clone(), self.for_each.clone()?);
        Some(LabelKey { sources: self.config.source_tenants.resolve(&tenant), tenant, label })
    }

    /// Returns whether the API lists the group under the file and name of the uploaded group `key`.
    fn conflicts_with(&self, key: &GroupKey) -> bool {
        (&self.key.tenant, &self.key.name) == (&key.tenant, &key.name)
            && match (key.file.strip_prefix(&self.key.file), &self.for_each) {
                (Some(""), _) => true,
                (Some(suffix), Some(label)) => suffix.starts_with(&format!(" ({label}=")),
                _ => false,
            }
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

    /// Returns the tenants that any group may read.
    fn source_tenants(&self, shared: &Shared) -> BTreeSet<TenantId> {
        let configured = self.configured.iter().map(|group| (&group.key.tenant, &group.config));
        let uploaded =
            self.uploaded.iter().flat_map(|((owner, _), groups)| repeat(owner).zip(groups));
        let mut all = BTreeSet::new();
        for (owner, config) in configured.chain(uploaded) {
            let sources = config.source_tenants.resolve(owner);
            if shared.storage.access.check(owner, &sources).is_ok() {
                all.extend(sources.iter().cloned());
            }
        }
        all
    }

    /// Returns the owner and the definition of each group. A group can appear several times, because
    /// its previous version keeps running after an invalid edit.
    pub(crate) fn all_configs(&self) -> impl Iterator<Item = (&TenantId, &GroupConfig)> {
        let configured = self.configured.iter().map(|group| (&group.key.tenant, &group.config));
        let uploaded =
            self.uploaded.iter().flat_map(|((owner, _), groups)| repeat(owner).zip(groups));
        let running = self.groups.values().map(|group| (&group.key.tenant, &group.config));
        configured.chain(uploaded).chain(running)
    }

    /// Returns the recorded metrics that do not keep a value of the label active.
    ///
    /// Only senders create clusters, so no rule output counts for `cluster`. Other labels may come
    /// from recording rules, so only the output of the `for_each` groups is excluded.
    pub(crate) fn recorded_metrics(&self, key: &LabelKey) -> BTreeSet<String> {
        let (label, is_cluster) = (&key.label, key.label == CLUSTER_LABEL);
        let is_read = |tenant: &TenantId| key.sources.binary_search(tenant).is_ok();
        let configured = self.configured.iter().filter(|group| {
            is_read(&group.key.tenant) && (is_cluster || group.for_each.as_ref() == Some(label))
        });
        let uploaded = self.uploaded.iter().filter(|((owner, _), _)| is_cluster && is_read(owner));
        let groups =
            configured.map(|group| &group.config).chain(uploaded.flat_map(|(_, groups)| groups));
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
        let mut configured = Vec::new();
        for files in &self.shared.config.rule_files {
            let matched = paths(Path::new(&files.path));
            if matched.is_empty() {
                let pattern = std::path::absolute(&files.path).unwrap_or_default();
                ignored.push(format!(
                    "no file matches {} (ruler.rule_files); add a rule file or remove the entry",
                    pattern.display()
                ));
            }
            let (tenant, for_each) =
                (tenant_or_default(files.tenant.as_deref()), files.for_each.as_ref());
            for path in &matched {
                let cached = cache.files.entry(path.clone()).or_default();
                cached.refresh(path);
                let message = |e| format!("failed to load rule file {}: {e}", path.display());
                errors.extend(cached.error.as_ref().map(message));
                let file = path.display().to_string();
                configured.extend(cached.groups.iter().map(|config| GroupDefinition {
                    is_limited: for_each.is_some(),
                    ..GroupDefinition::new(&tenant, &file, for_each, config.clone())
                }));
            }
        }
        let file_errors = errors.len();
        for selection in &self.selections {
            // A node without the ruler role does not poll Kubernetes, so it needs the latest
            // objects that a ruler has saved.
            if !self.deps.has_role {
                selection.invalidate();
            }
            errors.extend(selection.restore(&self.shared).await.err());
            configured.extend(selection.definitions());
        }
        if !self.deps.has_role {
            self.uploaded.refresh().await;
        }
        errors.extend(self.uploaded.error());
        self.uploaded.remove_tenants(|tenant| self.shared.tenants.deleted.is_purged(tenant));
        let uploaded = self.uploaded.groups();
        (cache.configured, cache.uploaded) = (configured, uploaded.clone().unwrap_or_default());
        if let Some(progress) = &self.federated_progress
            && values == ForEachValues::Current
        {
            progress.follow(&self.shared, cache.source_tenants(&self.shared)).await;
        }
        errors.extend(self.refresh_label_values(cache, values, &mut ignored).await);
        cache.has_succeeded |=
            values == ForEachValues::Current && errors.len() == file_errors && uploaded.is_some();
        errors.extend(self.uploaded.invalid_objects());

        let previous = Arc::clone(&cache.groups);
        let (mut unlimited, mut candidates) = (Vec::new(), Vec::new());
        let values = cache.for_each_values();
        for group @ GroupDefinition { key, config, .. } in &cache.configured {
            let values = group.label_key().map_or(&[None][..], |key| &values[&key]);
            match group.is_limited {
                true => candidates.push(Candidate { key: key.clone(), config, values }),
                false => unlimited.push((key.clone(), config)),
            }
        }
        for ((tenant, file), groups) in &*cache.uploaded {
            self.shared.tenants.add_existing(tenant);
            for config in groups {
                let key = GroupKey::new(tenant, file, &config.name);
                match cache.configured.iter().any(|group| group.conflicts_with(&key)) {
                    true => ignored.push(format!("ignoring an upload: {}", conflict(&key))),
                    false => candidates.push(Candidate { key, config, values: &[None] }),
                }
            }
        }
        let (selected, over_limit) = rule_quota::select(&candidates, &previous, &self.shared);
        let groups =
            self.compile_all(unlimited.into_iter().chain(selected), &previous, &mut errors);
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
        let mut definitions: Vec<_> =
            cache.configured.iter().filter(|group| group.key.tenant == *tenant).cloned().collect();
        for ((_, namespace), groups) in cache.uploaded.iter().filter(|(key, _)| key.0 == *tenant) {
            let define = |config| GroupDefinition::new(tenant, namespace, None, config);
            definitions.extend(groups.iter().cloned().map(define));
        }
        definitions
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
        match cache.configured.iter().any(|group| group.conflicts_with(key)) {
            true => Err(Error::new(ErrorKind::Conflict, conflict(key))),
            false => Ok(()),
        }
    }

    /// Returns the part of a tenant's `max_rules` that Kubernetes objects and `for_each` groups use.
    pub(crate) async fn configured_weight(&self, tenant: &TenantId) -> usize {
        let cache = self.discovery.lock().await;
        let limited = || cache.configured.iter().filter(|group| group.is_limited);
        let is_limited =
            |key: &GroupKey| key.each.is_some() || limited().any(|group| group.conflicts_with(key));
        let groups = cache.groups.values().filter(|group| group.key.tenant == *tenant);
        groups.filter(|group| is_limited(&group.key)).map(|group| weight(&group.config)).sum()
    }

    /// Compiles the groups that differ from their `previous` version. An invalid group keeps that
    /// version.
    fn compile_all<'a>(
        &self,
        configs: impl Iterator<Item = (GroupKey, &'a GroupConfig)>,
        previous: &Groups,
        errors: &mut Vec<String>,
    ) -> Groups {
        let mut groups = Groups::new();
        for (key, config) in
            configs.filter(|(key, _)| !self.shared.tenants.deleted.is_purged(&key.tenant))
        {
            let mut group = previous.get(&key).map(Arc::clone);
            if group.as_ref().is_none_or(|group| group.config != *config) {
                match self.shared.compile(key.clone(), config) {
                    Ok(compiled) => group = Some(Arc::new(compiled)),
                    Err(e) => errors.push(format!("failed to load rule file {}: {e}", key.file)),
                }
            }
            groups.extend(group.map(|group| (key, group)));
        }
        groups
    }

    /// Updates the values of each `for_each` label, and returns the errors. If a query fails, the
    /// previous values stay. They also stay if the groups may not read their source tenants, which adds
    /// a message to `ignored`.
    async fn refresh_label_values(
        &self,
        cache: &mut DiscoveryCache,
        values: ForEachValues,
        ignored: &mut Vec<String>,
    ) -> Vec<String> {
        let mut groups = BTreeMap::<LabelKey, Vec<(&str, &str)>>::new();
        for group in &cache.configured {
            if let Some(key) = group.label_key() {
                groups.entry(key).or_default().push((&group.key.file, &group.key.name));
            }
        }
        let recorded: Vec<_> = groups.keys().map(|key| cache.recorded_metrics(key)).collect();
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

fn conflict(GroupKey { tenant, file, name, .. }: &GroupKey) -> String {
    format!(
        "group {name:?} of tenant {tenant} in {file:?} is defined by ruler.rule_files or \
         ruler.kubernetes; upload the group to another namespace"
    )
}
