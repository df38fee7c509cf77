//! Finds the alerts of a rule that has moved from another group or file.
//!
//! The old and the new group can have different owners, and the move can happen while no ruler is
//! running. The new owner therefore searches the saved states in the bucket.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use varve_bucket::paths::{self, ObjectPath};
use varve_model::Error;

use super::results::alert_samples;
use super::{GroupState, Shared};
use crate::rules::{Group, GroupKey, Kind, Rule};
use crate::state::{self, RuleAlerts, SavedState};

/// Maximum age of a saved state from which alerts are adopted. Prometheus has the same limit for
/// restoring alerts.
const MAX_STATE_AGE_MS: i64 = 3_600_000;
/// Time by which a move may delay an evaluation without restarting `for`, in addition to two
/// evaluation intervals.
const MOVE_TOLERANCE_MS: i64 = 5_000;
/// Timeout for a search, during which the group is not evaluated.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of state objects that are read concurrently.
const READ_CONCURRENCY: usize = 16;

/// The saved states that recent searches have read. Groups that start together share one listing.
#[derive(Default)]
pub(crate) struct SearchCache {
    listed_at: Option<Instant>,
    /// The recent state objects, with the key of their group if that group still exists.
    objects: Vec<(ObjectPath, Option<GroupKey>)>,
    states: HashMap<ObjectPath, Option<Arc<SavedState>>>,
}

impl Shared {
    /// Returns the saved state of a group, including the alerts of rules that have moved into it.
    ///
    /// # Errors
    /// Fails if the group's own state cannot be read.
    pub(crate) async fn load_state(&self, group: Arc<Group>) -> Result<GroupState, Error> {
        let saved = state::load(&self.bucket, &group.key).await?.unwrap_or_default();
        let state = Mutex::new(GroupState::new(group, saved, self.clock.now_ms()));
        self.adopt_alerts(&state).await;
        Ok(state.into_inner())
    }

    /// Gives each new alerting rule of the group the alerts that it had in another group.
    pub(super) async fn adopt_alerts(&self, state: &Mutex<GroupState>) {
        let group = Arc::clone(&state.lock().group);
        let mut new_rules = Vec::new();
        for (i, (rule, state)) in group.rules.iter().zip(&mut state.lock().rules).enumerate() {
            if std::mem::take(&mut state.is_new) && matches!(rule.kind, Kind::Alert { .. }) {
                new_rules.push((i, rule));
            }
        }
        if new_rules.is_empty() {
            return;
        }
        let search = tokio::time::timeout(SEARCH_TIMEOUT, self.other_states(&group.key)).await;
        let others = match search.map_err(|e| e.to_string()).and_then(|r| r.map_err(|e| e.message))
        {
            Ok(others) => others,
            Err(error) => {
                tracing::warn!(
                    group = group.key.name,
                    error,
                    "failed to search for the alerts of moved rules; new rules start without alerts"
                );
                return;
            }
        };
        let continuous_since = self.clock.now_ms() - 2 * group.interval - MOVE_TOLERANCE_MS;
        let mut state = state.lock();
        for (i, rule) in new_rules {
            let Some((source, evaluated_ms)) = self.find_source(&group, rule, &others) else {
                continue;
            };
            let state = &mut state.rules[i];
            state.alerts.clone_from(&source.alerts);
            state.alerts.retain(|_, alert| !alert.is_pending() || evaluated_ms >= continuous_since);
            let samples = alert_samples(rule, &state.alerts);
            state.written = samples.into_iter().map(|sample| sample.labels).collect();
        }
    }

    /// Returns the saved rule from which `rule` continues, and the time of its last evaluation.
    ///
    /// An equal rule has the same alerts, so it qualifies even if it still exists. A rule that has
    /// only the same identity qualifies if it no longer exists.
    fn find_source<'a>(
        &self,
        group: &Group,
        rule: &Rule,
        others: &'a [Arc<SavedState>],
    ) -> Option<(&'a RuleAlerts, i64)> {
        let signature = rule.signature();
        let saved = others.iter().flat_map(|state| {
            state.rules.iter().map(|rule| (rule, rule.removed_ms.unwrap_or(state.evaluated_ms)))
        });
        saved
            .filter(|(old, _)| old.signature.identity == signature.identity)
            .filter(|(old, _)| {
                let exists = |r: &Rule| r.name == rule.name && r.signature() == old.signature;
                old.signature == signature || !self.has_rule(&group.key, exists)
            })
            .max_by_key(|(old, at)| (old.signature == signature, !old.alerts.is_empty(), *at))
    }

    /// Returns the recent saved states of the other groups with the tenant and `for_each` value of
    /// `key`, including deleted groups.
    async fn other_states(&self, key: &GroupKey) -> Result<Vec<Arc<SavedState>>, Error> {
        let requested_at = self.clock.monotonic();
        let mut cache = self.search_cache.lock().await;
        if cache.listed_at.is_none_or(|listed_at| listed_at < requested_at) {
            let listed_at = Some(self.clock.monotonic());
            let objects = self.list_states().await?;
            *cache = SearchCache { listed_at, objects, states: HashMap::new() };
        }
        let is_candidate = |other: &GroupKey| other != key && other.has_scope_of(key);
        let candidates = cache.objects.iter().filter(|(_, k)| k.as_ref().is_none_or(is_candidate));
        let paths: Vec<ObjectPath> = candidates.map(|(path, _)| path.clone()).collect();
        let mut unread = paths.clone();
        unread.retain(|path| !cache.states.contains_key(path));
        let read = |path: ObjectPath| async move {
            let saved = state::read(&self.bucket, &path).await?;
            Ok::<_, Error>((path, saved.map(Arc::new)))
        };
        let mut reads = stream::iter(unread).map(read).buffer_unordered(READ_CONCURRENCY);
        while let Some((path, saved)) = reads.try_next().await? {
            cache.states.insert(path, saved);
        }
        let states = paths.iter().filter_map(|path| cache.states.get(path)?.clone());
        Ok(states.filter(|state| key.has_scope_of_id(&state.group)).collect())
    }

    async fn list_states(&self) -> Result<Vec<(ObjectPath, Option<GroupKey>)>, Error> {
        let mut objects = self.bucket.list(&paths::rules_state()).await?;
        let oldest = self.clock.now_ms() - MAX_STATE_AGE_MS;
        objects.retain(|object| object.modified_ms > oldest && state::is_group_state(&object.path));
        let groups = self.groups.borrow().clone().unwrap_or_default();
        let mut keys: HashMap<_, _> = groups.keys().map(|key| (state::path(key), key)).collect();
        let key = |path: ObjectPath| (path.clone(), keys.remove(&path).cloned());
        Ok(objects.into_iter().map(|object| object.path).map(key).collect())
    }
}
