//! The uploaded rule groups that are in effect.
//!
//! A task of its own lists them in the bucket. After a change, a ruler reads only the changed groups.
//! A copy in the state store lets a ruler start while the bucket is unavailable. The copy of another
//! ruler also reveals a lost change notification.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use varve_bucket::Bucket;
use varve_model::{Error, TenantId};
use varve_ruler_state::{StateStore, Upload};
use varve_wire::v1::ReloadRequest;

use crate::rules::{GroupConfig, RuleStore, UploadedGroups};

/// The name of the copy in the state store.
const OBJECT: &str = "uploaded.json";
/// Interval between reads of the bucket, in case a change notification was lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between checks of whether a read is due or has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct Uploaded {
    bucket: tokio::sync::Mutex<RuleStore>,
    store: Arc<StateStore>,
    /// The groups, and the version of the copy that they equal or supersede.
    current: Mutex<Option<(Arc<UploadedGroups>, i64)>>,
    /// Whether the groups have changes that [`Self::save_changes`] has yet to add to the copy.
    has_unsaved_changes: AtomicBool,
    /// The outcome of the last read, or `None` until the first read has finished.
    /// A successful read has one error message for each invalid object.
    outcome: watch::Sender<Option<Result<Vec<String>, String>>>,
}

#[derive(Serialize, Deserialize)]
struct Replica<'a> {
    /// The tenant, name and groups of each namespace.
    namespaces: Vec<(String, String, Cow<'a, [GroupConfig]>)>,
}

impl Uploaded {
    pub(crate) fn new(bucket: Bucket, store: Arc<StateStore>) -> Self {
        let bucket = tokio::sync::Mutex::new(RuleStore::new(bucket));
        Self {
            bucket,
            store,
            current: Mutex::default(),
            has_unsaved_changes: AtomicBool::new(false),
            outcome: watch::Sender::new(None),
        }
    }

    /// Returns the newest known groups, or `None` if neither the bucket nor a copy has been read.
    pub(crate) fn groups(&self) -> Option<Arc<UploadedGroups>> {
        let is_read = self.is_read();
        let (mut current, version) = (self.current.lock(), self.store.version(OBJECT));
        // The writer of a copy may have missed a change, so a readable bucket takes precedence.
        if !is_read
            && !self.has_unsaved_changes.load(Ordering::Acquire)
            && current.as_ref().is_none_or(|(_, known)| *known < version)
            && let Some(copy) = self.copy()
        {
            *current = Some((Arc::new(copy), version));
        }
        current.as_ref().map(|(groups, _)| Arc::clone(groups))
    }

    fn copy(&self) -> Option<UploadedGroups> {
        let Replica { namespaces } = self.store.get(OBJECT)?;
        let entry = |(tenant, name, groups): (String, _, Cow<'_, [GroupConfig]>)| {
            let mut groups = groups.into_owned();
            groups.sort_by(|a, b| a.name.cmp(&b.name));
            Some(((TenantId::new(&tenant).ok()?, name), groups))
        };
        Some(namespaces.into_iter().filter_map(entry).collect())
    }

    /// Returns the copy of another ruler if it differs from the groups in effect and from `refuted`.
    fn other_copy(&self, refuted: Option<&UploadedGroups>) -> Option<UploadedGroups> {
        if self.has_unsaved_changes.load(Ordering::Acquire) {
            return None;
        }
        let (mut current, version) = (self.current.lock(), self.store.version(OBJECT));
        let (groups, known) = current.as_mut().filter(|(_, known)| *known < version)?;
        let other = self.copy().filter(|copy| *copy != **groups && Some(copy) != refuted);
        if other.is_none() {
            *known = version;
        }
        other
    }

    /// Returns whether the last read has succeeded.
    fn is_read(&self) -> bool {
        matches!(*self.outcome.borrow(), Some(Ok(_)))
    }

    /// Returns the error of the last read.
    pub(crate) fn error(&self) -> Option<String> {
        self.outcome.borrow().clone()?.err()
    }

    /// Returns one error message for each invalid object that the last read has found.
    pub(crate) fn invalid_objects(&self) -> Vec<String> {
        self.outcome.borrow().clone().and_then(Result::ok).unwrap_or_default()
    }

    /// Waits until the first read has succeeded or failed.
    pub(crate) async fn first_read(&self) {
        let _ = self.outcome.subscribe().wait_for(Option::is_some).await;
    }

    /// Reads the groups from the bucket. After a failure, the previous groups stay in effect.
    pub(crate) async fn refresh(&self) {
        let mut bucket = self.bucket.lock().await;
        let outcome = bucket.read().await.map(|groups| self.replace(groups));
        self.report(&bucket, outcome);
    }

    /// Reads the groups that `change` names, or all groups if it names none or a read has failed.
    pub(crate) async fn refresh_changed(&self, change: &ReloadRequest) {
        let mut bucket = self.bucket.lock().await;
        let is_applied = self.is_read()
            && !change.groups.is_empty()
            && self.read_changed(&mut bucket, change).await.is_ok();
        let outcome = match is_applied {
            true => Ok(()),
            false => bucket.read().await.map(|groups| self.replace(groups)),
        };
        self.report(&bucket, outcome);
    }

    async fn read_changed(
        &self,
        bucket: &mut RuleStore,
        ReloadRequest { tenant, namespace, groups: names }: &ReloadRequest,
    ) -> Result<(), Error> {
        let tenant = TenantId::new(tenant).map_err(|e| Error::invalid(e.to_string()))?;
        let mut changed = Vec::new();
        for name in names {
            changed.push((name, bucket.read_group(&tenant, namespace, name).await?));
        }
        let (key, mut current) = ((tenant, namespace.clone()), self.current.lock());
        let all = Arc::make_mut(&mut current.get_or_insert_default().0);
        let mut groups = all.remove(&key).unwrap_or_default();
        for (name, group) in changed {
            let at = groups.partition_point(|group| group.name < *name);
            let is_known = groups.get(at).is_some_and(|group| group.name == *name);
            groups.splice(at..at + usize::from(is_known), group);
        }
        all.extend((!groups.is_empty()).then_some((key, groups)));
        self.has_unsaved_changes.store(true, Ordering::Release);
        Ok(())
    }

    /// Adds the changes that [`Self::refresh_changed`] has read to the copy. Does nothing while a
    /// read is in progress.
    pub(crate) fn save_changes(&self) {
        if self.has_unsaved_changes.load(Ordering::Acquire)
            && let Ok(_no_read) = self.bucket.try_lock()
            && let Some(groups) = self.groups()
        {
            self.save(groups);
        }
    }

    fn report(&self, bucket: &RuleStore, outcome: Result<(), Error>) {
        let outcome = outcome.map_err(|error| format!("failed to load uploaded rules: {error}"));
        let invalid = |()| bucket.invalid.values().cloned().collect();
        self.outcome.send_replace(Some(outcome.map(invalid)));
    }

    /// Removes the groups of purged tenants, so that they do not return if a name is restored. Does
    /// nothing while a read is in progress.
    pub(crate) fn remove_tenants(&self, is_purged: impl Fn(&TenantId) -> bool) {
        if let Ok(_no_read) = self.bucket.try_lock()
            && let Some(mut groups) = self.groups()
            && groups.keys().any(|(tenant, _)| is_purged(tenant))
        {
            Arc::make_mut(&mut groups).retain(|(tenant, _), _| !is_purged(tenant));
            self.save(groups);
        }
    }

    /// Puts `groups` into effect, and updates the copy if they differ from it.
    fn replace(&self, groups: UploadedGroups) {
        let version = self.store.version(OBJECT);
        match self.copy().unwrap_or_default() == groups {
            true => self.set_saved(Arc::new(groups), version),
            false => self.save(Arc::new(groups)),
        }
    }

    fn set_saved(&self, groups: Arc<UploadedGroups>, version: i64) {
        *self.current.lock() = Some((groups, version));
        self.has_unsaved_changes.store(false, Ordering::Release);
    }

    /// Puts `groups` into effect, and replaces the copy.
    fn save(&self, groups: Arc<UploadedGroups>) {
        let entries = groups
            .iter()
            .map(|((tenant, name), groups)| (tenant.to_string(), name.clone(), Cow::from(groups)));
        let replica = Replica { namespaces: entries.collect() };
        let version = self.store.put(OBJECT, &replica, Upload::Never);
        drop(replica);
        self.set_saved(groups, version);
    }

    /// Reads the groups periodically, and soon after a failed read or a lost notification. Never
    /// returns.
    pub(crate) async fn poll(&self) {
        let mut other = None;
        loop {
            self.refresh().await;
            // Two rulers can disagree permanently about an invalid object. Each checks that only once.
            let refuted = other.take().filter(|copy| self.groups().as_deref() != Some(copy));
            let due = tokio::time::Instant::now() + REFRESH_INTERVAL;
            loop {
                tokio::time::sleep(RETRY_INTERVAL).await;
                if !self.is_read() || tokio::time::Instant::now() >= due {
                    break;
                }
                other = self.other_copy(refuted.as_ref());
                if other.is_some() {
                    break;
                }
            }
        }
    }
}
