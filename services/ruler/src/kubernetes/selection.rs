//! The objects that one selector matches in one namespace, or in all namespaces.
//!
//! The last valid version of each object is saved in the bucket and in the state store. A ruler
//! therefore has the rules even if it starts while the API server and the bucket are unreachable, or
//! while an object is invalid.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::timeout;
use varve_bucket::Bucket;
use varve_bucket::paths::{self, ObjectPath};
use varve_kubernetes::Client;
use varve_model::TenantId;
use varve_ruler_state::Upload;
use xxhash_rust::xxh64::xxh64;

use super::listing::{MAX_LISTING_BYTES, list};
use super::{PrometheusRuleSelector, spec};
use crate::config::tenant_or_default;
use crate::discovery::GroupDefinition;
use crate::group::Shared;
use crate::rules::{GroupConfig, GroupKey};

/// Maximum size of the saved objects. They include the last valid versions of invalid objects, so
/// they can be larger than a listing.
const MAX_SAVED_BYTES: u64 = 2 * MAX_LISTING_BYTES as u64;
/// Maximum number of characters of an object's error, which can list many rules.
const MAX_ERROR_LENGTH: usize = 500;
/// Timeout for reading or writing the saved objects.
const BUCKET_TIMEOUT: Duration = Duration::from_secs(10);

/// The copy of the objects in the state store.
#[derive(Serialize, Deserialize)]
struct Replica {
    objects: Objects,
}

/// The last valid groups of each object, by `<namespace>/<name>`.
type Objects = BTreeMap<String, Vec<GroupConfig>>;

/// The result of the last listing.
#[derive(Clone, Default)]
pub(super) struct Errors {
    /// The error that prevented the listing.
    pub(super) listing: Option<String>,
    /// One message for each invalid object.
    pub(super) objects: Vec<String>,
}

#[derive(Default)]
struct State {
    /// `None` until the objects have been listed, or restored from the bucket.
    objects: Option<Arc<Objects>>,
    /// The version that this process last read from the bucket or wrote to it.
    saved: Option<Arc<Objects>>,
    errors: Errors,
}

/// A unit of listing. Selections succeed and fail independently of each other.
pub(crate) struct Selection {
    tenant: TenantId,
    for_each: Option<String>,
    namespace: Option<String>,
    label_selector: String,
    state: Mutex<State>,
}

impl Selection {
    /// Returns one selection for each namespace of `selector`, or one for all namespaces.
    pub(crate) fn split(selector: &PrometheusRuleSelector) -> Vec<Self> {
        let selection = |namespace: Option<&String>| Self {
            tenant: tenant_or_default(selector.tenant.as_deref()),
            for_each: selector.for_each.clone(),
            namespace: namespace.cloned(),
            label_selector: selector.label_selector.clone(),
            state: Mutex::default(),
        };
        match selector.namespaces.is_empty() {
            true => vec![selection(None)],
            false => selector.namespaces.iter().map(Some).map(selection).collect(),
        }
    }

    /// Returns the groups of all objects.
    pub(crate) fn definitions(&self) -> Vec<GroupDefinition> {
        let objects = self.state.lock().objects.clone().unwrap_or_default();
        let mut definitions = Vec::new();
        for (name, groups) in &*objects {
            let (file, for_each) = (file_name(name), self.for_each.as_ref());
            let define = |config| GroupDefinition::new(&self.tenant, &file, for_each, config);
            definitions.extend(groups.iter().cloned().map(define));
        }
        definitions
    }

    pub(super) fn errors(&self) -> Errors {
        self.state.lock().errors.clone()
    }

    /// Forgets the objects, so that [`Self::restore`] reads them again.
    pub(crate) fn invalidate(&self) {
        self.state.lock().objects = None;
    }

    /// Returns whether the objects have been listed or restored.
    pub(crate) fn is_known(&self) -> bool {
        self.state.lock().objects.is_some()
    }

    /// Reads the saved objects from the state store or the bucket, unless they are already known.
    pub(crate) async fn restore(&self, shared: &Shared) -> Result<(), String> {
        if self.is_known() {
            return Ok(());
        }
        if let Some(Replica { objects }) = shared.store.get(&self.replica_name()) {
            self.state.lock().objects.get_or_insert(Arc::new(objects));
            return Ok(());
        }
        let path = self.path();
        let failed =
            |error: String| format!("failed to read the saved PrometheusRule objects: {error}");
        let read = timeout(BUCKET_TIMEOUT, shared.bucket.get(&path, MAX_SAVED_BYTES)).await;
        let bytes = match read.map_err(|e| failed(e.to_string()))? {
            Ok(bytes) => bytes,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(failed(error.to_string())),
        };
        let objects = serde_json::from_slice::<Objects>(&bytes).unwrap_or_else(|error| {
            tracing::error!(%path, %error, "failed to parse the saved PrometheusRule objects, ignoring them");
            Objects::new()
        });
        let mut state = self.state.lock();
        // A listing that has finished meanwhile is newer.
        if state.objects.is_none() {
            state.objects = Some(Arc::new(objects));
            state.saved = state.objects.clone();
        }
        Ok(())
    }

    /// Lists the objects and saves them. After a failure, the previous objects stay in effect.
    pub(super) async fn refresh(&self, client: &Result<Client, String>, shared: &Shared) {
        // The purge of a tenant deletes the saved objects, so they must not be written again.
        if shared.tenants.deleted.is_purged(&self.tenant) {
            if std::mem::take(&mut *self.state.lock()).objects.is_some() {
                shared.store.delete(&self.replica_name());
            }
            return;
        }
        let listed = async {
            // Discovery reports a failure. It must not prevent the listing.
            let _ = self.restore(shared).await;
            list(client.as_ref()?, self.namespace.as_deref(), &self.label_selector).await
        };
        let previous = self.errors();
        let errors = match listed.await {
            Ok(specs) => Errors { listing: None, objects: self.update(specs, shared) },
            Err(cause) => {
                let scope = self.namespace.as_ref().map(|name| format!("namespace {name}"));
                let scope = scope.as_deref().unwrap_or("all namespaces");
                let error = format!("failed to list PrometheusRule objects in {scope}: {cause}");
                Errors { listing: Some(error), objects: previous.objects.clone() }
            }
        };
        let is_new = |error: &&String| {
            previous.listing.as_ref() != Some(*error) && !previous.objects.contains(error)
        };
        for error in errors.listing.iter().chain(&errors.objects).filter(is_new) {
            tracing::error!("{error}; keeping the last valid rules");
        }
        self.state.lock().errors = errors;
        if let Err(error) = self.save(&shared.bucket).await {
            tracing::warn!(error, "failed to save the PrometheusRule objects, retrying");
        }
    }

    /// Replaces the objects with `specs`, and returns one message for each invalid object. Such an
    /// object keeps its last valid version.
    fn update(&self, specs: BTreeMap<String, Value>, shared: &Shared) -> Vec<String> {
        let previous = self.state.lock().objects.clone().unwrap_or_default();
        let (mut objects, mut errors) = (Objects::new(), Vec::new());
        for (name, value) in specs {
            let last_valid = previous.get(&name);
            let groups = spec::parse(value).and_then(|groups| {
                let mut changed = groups.iter().filter(|_| last_valid != Some(&groups));
                changed.try_for_each(|group| self.validate(&name, group, shared))?;
                Ok(groups)
            });
            match groups {
                Ok(groups) => drop(objects.insert(name, groups)),
                Err(error) => {
                    let cause: String = error.chars().take(MAX_ERROR_LENGTH).collect();
                    errors.push(format!("failed to load PrometheusRule {name}: {cause}"));
                    objects.extend(last_valid.map(|groups| (name, groups.clone())));
                }
            }
        }
        let name = self.replica_name();
        if objects != *previous || shared.store.version(&name) == 0 {
            shared.store.put(&name, &Replica { objects: objects.clone() }, Upload::Never);
        }
        self.state.lock().objects = Some(Arc::new(objects));
        errors
    }

    fn validate(&self, object: &str, group: &GroupConfig, shared: &Shared) -> Result<(), String> {
        let allowed = (shared.limits)(&self.tenant).check_group(group);
        allowed.map_err(|cause| format!("group {:?}: {cause}", group.name))?;
        shared.storage.access.check_group(&self.tenant, group)?;
        let key = GroupKey::new(&self.tenant, &file_name(object), &group.name);
        shared.compile(key.with_any_value(self.for_each.as_deref()), group).map(drop)
    }

    /// Writes the objects to the bucket if they have changed.
    async fn save(&self, bucket: &Bucket) -> Result<(), String> {
        let unsaved = {
            let state = self.state.lock();
            state.objects.clone().filter(|objects| state.saved.as_ref() != Some(objects))
        };
        let Some(objects) = unsaved else { return Ok(()) };
        let json = serde_json::to_vec(&*objects).map_err(|e| e.to_string())?;
        if json.len() as u64 > MAX_SAVED_BYTES {
            return Err(format!("they exceed {MAX_SAVED_BYTES} bytes; fix the invalid objects"));
        }
        let written = timeout(BUCKET_TIMEOUT, bucket.put(&self.path(), Bytes::from(json))).await;
        written.map_err(|e| e.to_string())?.map_err(|e| e.to_string())?;
        self.state.lock().saved = Some(objects);
        Ok(())
    }

    fn replica_name(&self) -> String {
        format!("kubernetes-{:016x}.json", xxh64(self.path().as_str().as_bytes(), 0))
    }

    /// Returns the path of the saved objects. The hashed text must not change between builds.
    fn path(&self) -> ObjectPath {
        let namespace = self.namespace.as_deref().unwrap_or_default();
        let hash = xxh64(format!("{namespace}\n{}", self.label_selector).as_bytes(), 0);
        paths::kubernetes_rules(&self.tenant).join(&format!("{hash:016x}.json"))
    }
}

/// Returns the file name of an object's groups. It must not change, because it is part of the key
/// under which their alerts are saved.
fn file_name(object: &str) -> String {
    format!("prometheusrule/{object}")
}
