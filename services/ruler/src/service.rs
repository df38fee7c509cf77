//! The rules API: lists groups and manages uploaded groups.

use std::collections::BTreeMap;

use async_trait::async_trait;
use futures::future::join_all;
use serde::Serialize;
use varve_cluster::{Address, Channel, MAX_MESSAGE};
use varve_model::{Error, ErrorKind, TenantId};
use varve_service::{BackfillProgress, BackfillReport, BackfillRequest, Rules};
use varve_wire::v1::ruler_client::RulerClient;
use varve_wire::{status, v1};

use crate::Ruler;
use crate::rules::{Group, GroupConfig, GroupKey, RuleStore};

impl Ruler {
    pub(crate) fn other_rulers(&self) -> Vec<Address> {
        (self.rulers)().others().cloned().collect()
    }

    pub(crate) fn client(&self, address: &Address) -> Result<RulerClient<Channel>, Error> {
        let channel = self.pool.channel(address);
        let channel = channel.map_err(|e| Error::new(ErrorKind::Unavailable, e.to_string()))?;
        Ok(RulerClient::new(channel).max_decoding_message_size(MAX_MESSAGE))
    }

    /// Reloads the uploaded rules on all rulers. An unreachable ruler picks up the change with
    /// its next periodic read of the bucket.
    async fn reload_all(&self) {
        self.reload().await;
        let others = self.other_rulers();
        let reload = async |address: &Address| {
            let response = self.client(address)?.reload(v1::ReloadRequest {}).await;
            response.map_err(|e| status::error("ruler", &e))
        };
        for (address, result) in others.iter().zip(join_all(others.iter().map(reload)).await) {
            if let Err(error) = result {
                tracing::warn!(%address, %error, "failed to notify ruler of changed rules");
            }
        }
    }

    /// Reads the tenant's uploaded groups from the bucket, keyed by namespace.
    async fn uploaded_groups(
        &self,
        tenant: &TenantId,
    ) -> Result<BTreeMap<String, Vec<GroupConfig>>, Error> {
        let all = RuleStore::of_tenant(self.shared.bucket.clone(), tenant).read().await?;
        Ok(all.into_iter().map(|((_, namespace), groups)| (namespace, groups)).collect())
    }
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
        self.notifier.addresses(tenant.as_str())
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
        let mut all = self.uploaded_groups(&tenant).await?;
        if let Some(namespace) = namespace {
            all.retain(|name, _| *name == namespace);
        }
        let selected = match &group {
            None => (!all.is_empty()).then(|| yaml(&all)),
            Some(name) => all.values().flatten().find(|group| group.name == *name).map(yaml),
        };
        let not_found = || {
            Error::new(
                ErrorKind::NotFound,
                if group.is_some() { "group does not exist" } else { "no rule groups found" },
            )
        };
        selected.ok_or_else(not_found)?
    }

    async fn upload(&self, tenant: TenantId, namespace: String, body: &str) -> Result<(), Error> {
        let config: GroupConfig =
            varve_runtime::config::parse(body).map_err(|e| Error::invalid(e.to_string()))?;
        let name = config.name.clone();
        let key = GroupKey { tenant: tenant.clone(), file: namespace.clone(), name, each: None };
        let parse_options = self.shared.storage.parse_options();
        self.check_not_configured(&key).await?;
        let existing = RuleStore::count_unless_stored(&self.shared.bucket, &key).await?;
        (self.upload_limits)(&tenant).check(&config, existing)?;
        Group::new(key, &config, &self.config, &parse_options).map_err(Error::invalid)?;
        RuleStore::write(&self.shared.bucket, &tenant, &namespace, &config).await?;
        self.reload_all().await;
        Ok(())
    }

    async fn remove(
        &self,
        tenant: TenantId,
        namespace: String,
        group: Option<String>,
    ) -> Result<(), Error> {
        let mut all = self.uploaded_groups(&tenant).await?;
        let mut groups = all.remove(&namespace).unwrap_or_default();
        if let Some(name) = &group {
            groups.retain(|group| group.name == *name);
        }
        if groups.is_empty() {
            return Err(Error::new(ErrorKind::NotFound, "no rule groups found"));
        }
        for group in groups {
            RuleStore::delete(&self.shared.bucket, &tenant, &namespace, &group.name).await?;
        }
        self.reload_all().await;
        Ok(())
    }
}
