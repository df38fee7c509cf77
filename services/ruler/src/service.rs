//! The rules API: lists groups and manages uploaded groups.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::slice;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use serde::Serialize;
use tokio::sync::{OwnedMutexGuard, oneshot};
use varve_cluster::{Address, Channel, MAX_MESSAGE};
use varve_model::{Error, ErrorKind, RequestMemory, TenantId};
use varve_runtime::{block_in_place, run_cpu_intensive, trace};
use varve_service::{BackfillProgress, BackfillReport, BackfillRequest, Rules};
use varve_wire::v1::ruler_client::RulerClient;
use varve_wire::{status, v1};

use crate::Ruler;
use crate::limits::{check_memory, weight};
use crate::rules::{GroupConfig, GroupKey, RuleStore};

impl Ruler {
    pub(crate) fn other_rulers(&self) -> Vec<Address> {
        (self.deps.rulers)().others().cloned().collect()
    }

    pub(crate) fn client(&self, address: &Address) -> Result<RulerClient<Channel>, Error> {
        let channel = self.deps.pool.channel(address);
        let channel = channel.map_err(|e| Error::new(ErrorKind::Unavailable, e.to_string()))?;
        Ok(RulerClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
    }

    /// Reloads the uploaded rules on the other rulers. An unreachable ruler picks up the change with
    /// its next periodic read of the bucket.
    async fn reload_others(&self, change: &v1::ReloadRequest) {
        let others = self.other_rulers();
        let reload = async |address: &Address| {
            let response = self.client(address)?.reload(change.clone()).await;
            response.map_err(|e| status::error("ruler", &e))
        };
        for (address, result) in others.iter().zip(join_all(others.iter().map(reload)).await) {
            if let Err(error) = result {
                tracing::warn!(%address, %error, "failed to notify ruler of changed rules");
            }
        }
    }

    /// Returns the lock that serializes a tenant's changes on this node. Concurrent uploads would each
    /// pass the limits, and together exceed them.
    fn upload_lock(&self, tenant: &TenantId) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.upload_locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(tenant.clone()).or_default())
    }

    /// Runs `write`, which changes the groups of `changed` in the bucket, and reloads all rulers.
    ///
    /// The work has its own task, which holds the tenant's [lock](Self::upload_lock). A client that
    /// disconnects therefore cannot hide a change from the limit check of the next upload.
    async fn change_groups(
        self: Arc<Self>,
        changed: v1::ReloadRequest,
        exclusive: OwnedMutexGuard<()>,
        write: impl Future<Output = Result<(), Error>> + Send + 'static,
    ) -> Result<(), Error> {
        let (report, written) = oneshot::channel();
        let mut change = Box::pin(async move {
            let _ = report.send(write.await);
            // A failed write may still have changed the bucket.
            self.reload(&changed).await;
            drop(exclusive);
            self.reload_others(&changed).await;
        });
        // Encoding and decoding a large group must not delay other tasks.
        let change = poll_fn(move |context| block_in_place(|| change.as_mut().poll(context)));
        let task = tokio::spawn(trace::inherit(change));
        let aborted = || Error::new(ErrorKind::Internal, "failed to change rules: task aborted");
        written.await.map_err(|_| aborted())??;
        task.await.map_err(|_| aborted())
    }

    /// Checks the upload of `config` as the group `key` against the tenant's limits.
    async fn check_upload_limits(&self, key: &GroupKey, config: &GroupConfig) -> Result<(), Error> {
        // After a failed read, the known groups may lack an earlier upload.
        if self.uploaded.error().is_some() {
            self.uploaded.refresh().await;
            if let Some(error) = self.uploaded.error() {
                return Err(Error::new(ErrorKind::Unavailable, error));
            }
        }
        let limits = (self.shared.limits)(&key.tenant);
        let refused =
            |cause| Error::invalid(format!("failed to upload group {:?}: {cause}", key.name));
        let configured = self.configured_weight(&key.tenant).await;
        let (new, mut replaced, mut kept, mut kept_groups) = (weight(config), None, 0, 0);
        let uploaded = self.uploaded.groups().unwrap_or_default();
        let mut others = BTreeMap::<&TenantId, usize>::new();
        for ((tenant, file), groups) in &*uploaded {
            for group in groups {
                match (*tenant == key.tenant, *file == key.file && group.name == key.name) {
                    (true, true) => replaced = Some(weight(group)),
                    (true, false) => (kept, kept_groups) = (kept + weight(group), kept_groups + 1),
                    (false, _) => *others.entry(tenant).or_default() += weight(group),
                }
            }
        }
        if replaced.is_none() {
            limits.check_group_count(kept_groups + 1).map_err(refused)?;
        }
        limits.check_group(config).map_err(refused)?;
        // A tenant that exceeds a limit must still be able to edit its groups.
        if new <= replaced.unwrap_or(0) {
            return Ok(());
        }
        limits.check_weight(configured + kept + new).map_err(refused)?;
        check_memory(kept + new, others.into_values(), self.shared.config.max_uploaded_rule_memory)
            .map_err(refused)
    }

    /// Reads the tenant's uploaded groups from the bucket, keyed by namespace.
    pub(crate) async fn uploaded_groups(
        &self,
        tenant: &TenantId,
    ) -> Result<BTreeMap<String, Vec<GroupConfig>>, Error> {
        let all = RuleStore::of_tenant(&self.deps.bucket, tenant).read().await?;
        Ok(all.into_iter().map(|((_, namespace), groups)| (namespace, groups)).collect())
    }
}

fn reload_request(tenant: &TenantId, namespace: &str, groups: &[GroupConfig]) -> v1::ReloadRequest {
    let groups = groups.iter().map(|group| group.name.clone()).collect();
    v1::ReloadRequest { tenant: tenant.to_string(), namespace: namespace.to_owned(), groups }
}

fn yaml(value: &impl Serialize) -> Result<String, Error> {
    varve_runtime::config::to_yaml(value)
        .map_err(|e| Error::new(ErrorKind::Internal, e.to_string()))
}

#[async_trait]
impl Rules for Ruler {
    async fn groups(&self, tenant: TenantId) -> Result<Vec<v1::RuleGroup>, Error> {
        self.list_groups(&tenant).await
    }

    fn alertmanagers(&self, tenant: &TenantId) -> Vec<String> {
        self.deps.notifier.addresses(tenant.as_str())
    }

    async fn backfill(
        &self,
        tenant: TenantId,
        request: BackfillRequest,
        on_progress: &(dyn Fn(BackfillProgress) + Send + Sync),
    ) -> Result<BackfillReport, Error> {
        self.run_backfill(tenant, request, on_progress).await
    }

    async fn uploaded_yaml(
        &self,
        tenant: TenantId,
        namespace: Option<String>,
        group: Option<String>,
    ) -> Result<String, Error> {
        let all = match namespace {
            None => self.uploaded_groups(&tenant).await?,
            Some(namespace) => {
                let groups = RuleStore::read_namespace(
                    &self.deps.bucket,
                    &tenant,
                    &namespace,
                    group.as_deref(),
                )
                .await?;
                (!groups.is_empty()).then_some((namespace, groups)).into_iter().collect()
            }
        };
        let selected = match &group {
            None => (!all.is_empty()).then(|| yaml(&all)),
            Some(name) => all.values().flatten().find(|group| group.name == *name).map(yaml),
        };
        let missing = if group.is_some() { "group does not exist" } else { "no rule groups found" };
        selected.ok_or_else(|| Error::new(ErrorKind::NotFound, missing))?
    }

    async fn upload(
        self: Arc<Self>,
        tenant: TenantId,
        namespace: String,
        body: &str,
        memory: &RequestMemory,
    ) -> Result<(), Error> {
        let config =
            run_cpu_intensive(tenant.as_str(), || varve_runtime::config::parse(body)).await;
        let config: GroupConfig = config.map_err(|e| Error::invalid(e.to_string()))?;
        let key = GroupKey::new(&tenant, &namespace, &config.name);
        let exclusive = self.upload_lock(&tenant).lock_owned().await;
        self.shared.storage.access.check_group(&tenant, &config).map_err(Error::invalid)?;
        self.check_not_configured(&key).await?;
        self.check_upload_limits(&key, &config).await?;
        // The group must compile within the memory of its request.
        let compile = || {
            config.charge(&self.shared.storage.parse_options(), memory)?;
            self.shared.compile(key, &config).map(drop).map_err(Error::invalid)
        };
        run_cpu_intensive(tenant.as_str(), compile).await?;
        self.shared.tenants.admit(&tenant).await?;
        let (store, memory) = (RuleStore::of_tenant(&self.deps.bucket, &tenant), memory.clone());
        let changed = reload_request(&tenant, &namespace, slice::from_ref(&config));
        let write = async move {
            let _charged = memory;
            store.write(&namespace, &config).await
        };
        self.change_groups(changed, exclusive, write).await
    }

    async fn remove(
        self: Arc<Self>,
        tenant: TenantId,
        namespace: String,
        group: Option<String>,
    ) -> Result<(), Error> {
        let exclusive = self.upload_lock(&tenant).lock_owned().await;
        let groups =
            RuleStore::read_namespace(&self.deps.bucket, &tenant, &namespace, group.as_deref())
                .await?;
        if groups.is_empty() {
            return Err(Error::new(ErrorKind::NotFound, "no rule groups found"));
        }
        let store = RuleStore::of_tenant(&self.deps.bucket, &tenant);
        let changed = reload_request(&tenant, &namespace, &groups);
        let delete = async move {
            for group in groups {
                store.delete(&namespace, &group.name).await?;
            }
            Ok::<_, Error>(())
        };
        self.change_groups(changed, exclusive, delete).await
    }
}
