//! Lists the rule groups of the whole cluster.
//!
//! Every ruler knows all group definitions, and each group's alerts are in the state store. A
//! group whose owner is restarting or changing is therefore listed from its saved state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tokio::time::timeout;
use varve_cluster::Address;
use varve_model::{Error, ErrorKind, TenantId};
use varve_wire::status;
use varve_wire::v1::{GroupsRequest, GroupsResponse, RuleGroup};

use crate::Ruler;

/// Timeout for fetching the groups that one ruler evaluates.
const LOCAL_GROUPS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for fetching all groups from a ruler, and for this ruler's first discovery.
const ALL_GROUPS_TIMEOUT: Duration = Duration::from_secs(15);

/// The group of built-in alerts, which the ruler lists but does not evaluate.
pub trait BuiltinGroup: Send + Sync {
    /// Returns the tenant's group if this node evaluates it. The group may have no rules.
    fn local(&self, tenant: &TenantId) -> Option<RuleGroup>;

    /// Returns the tenant's group as it was last saved. The group may have no rules.
    fn saved(&self, tenant: &TenantId) -> RuleGroup;
}

impl Ruler {
    /// Returns the tenant's groups that this node evaluates. Handles the `Groups` RPC.
    pub async fn local_groups(&self, tenant: &TenantId) -> GroupsResponse {
        self.changes_applied(tenant).await;
        let mut runners = self.supervisor.runners();
        runners.retain(|runner| runner.group().key.tenant == *tenant);
        let groups = runners.iter().map(|runner| RuleGroup::from(&**runner)).collect();
        GroupsResponse { groups, builtin: self.deps.builtin_group.local(tenant) }
    }

    /// Returns all groups of the tenant, sorted by file and name. Handles the `AllGroups` RPC.
    ///
    /// # Errors
    /// Returns `Unavailable` if this ruler has not loaded its rules yet.
    pub fn all_groups<'a>(
        &'a self,
        tenant: &'a TenantId,
    ) -> BoxFuture<'a, Result<Vec<RuleGroup>, Error>> {
        Box::pin(async move {
            if !*self.shared.is_ready.borrow() {
                let message = "the ruler is still loading its rules";
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            self.changes_applied(tenant).await;
            let known = self.shared.groups();
            let others = self.other_rulers();
            let requests = others.iter().map(|address| self.remote_groups(address, tenant, false));
            let (remote, local) = (join_all(requests).await, self.local_groups(tenant).await);
            let remote = remote.into_iter().filter_map(|response| {
                response.inspect_err(|error| tracing::debug!(%error, "failed to fetch groups")).ok()
            });
            let (mut groups, mut builtin) = (Vec::new(), None);
            for response in remote.chain([local]) {
                groups.extend(response.groups);
                builtin = response.builtin.or(builtin);
            }
            // A group briefly has two owners when it moves. Keep the later evaluation.
            groups.sort_by_key(|group| group.last_evaluation_ms);
            let entry = |group: RuleGroup| ((group.file.clone(), group.name.clone()), group);
            let mut listed: BTreeMap<_, _> = groups.into_iter().map(entry).collect();
            let mut missing: Vec<_> =
                known.values().filter(|at| at.key.tenant == *tenant).collect();
            missing.retain(|at| !listed.contains_key(&(at.key.api_file(), at.key.name.clone())));
            if !missing.is_empty() || builtin.is_none() {
                self.shared.refresh_state().await;
            }
            let saved = missing.iter().map(|group| self.shared.load_state(group).into());
            let builtin = builtin.unwrap_or_else(|| self.deps.builtin_group.saved(tenant));
            let builtin = Some(builtin).filter(|group| !group.rules.is_empty());
            listed.extend(saved.chain(builtin).map(entry));
            Ok(listed.into_values().collect())
        })
    }

    /// Returns all groups of the tenant. A node that does not know the rules, because it is
    /// starting or is only a querier, requests the list from a ruler.
    pub(crate) async fn list_groups(&self, tenant: &TenantId) -> Result<Vec<RuleGroup>, Error> {
        if !self.knows_all_groups.load(Ordering::Acquire) {
            let mut failure = None;
            for address in self.other_rulers() {
                match self.remote_groups(&address, tenant, true).await {
                    Ok(response) => return Ok(response.groups),
                    Err(error) => failure = Some(error),
                }
            }
            if !self.deps.has_role {
                return match failure {
                    Some(error) => Err(error),
                    None => Box::pin(self.require_no_rules(tenant)).await.map(|()| Vec::new()),
                };
            }
            let _ = timeout(ALL_GROUPS_TIMEOUT, self.shared.ready()).await;
        }
        self.all_groups(tenant).await
    }

    /// Fails if the tenant may have rules although no ruler is running. An empty list would then
    /// wrongly show that no alert is firing.
    async fn require_no_rules(&self, tenant: &TenantId) -> Result<(), Error> {
        if !(self.deps.has_rulers)() && self.uploaded_groups(tenant).await?.is_empty() {
            // A stopped ruler is eventually removed from the cluster table, but its state remains.
            self.shared.refresh_state().await;
            let prefix = format!("{tenant}\n");
            if !self.shared.saved_ids(&BTreeSet::new()).iter().any(|id| id.starts_with(&prefix)) {
                return Ok(());
            }
        }
        let message = "failed to list rule groups: no process with the ruler role is running";
        Err(Error::new(ErrorKind::Unavailable, message))
    }

    /// Requests the groups that the ruler at `address` evaluates, or with `all` every group.
    async fn remote_groups(
        &self,
        address: &Address,
        tenant: &TenantId,
        all: bool,
    ) -> Result<GroupsResponse, Error> {
        let mut client = self.client(address)?;
        let request = GroupsRequest { tenant: tenant.to_string() };
        let response = match all {
            true => timeout(ALL_GROUPS_TIMEOUT, client.all_groups(request)).await,
            false => timeout(LOCAL_GROUPS_TIMEOUT, client.groups(request)).await,
        };
        let Ok(response) = response else {
            let message = format!("failed to fetch rule groups from ruler {address}: timed out");
            return Err(Error::new(ErrorKind::Unavailable, message));
        };
        Ok(response.map_err(|e| status::error("ruler", &e))?.into_inner())
    }
}
