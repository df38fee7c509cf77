//! The process configuration: one strict YAML file, which flags and environment variables override.
//!
//! Each role defines its own settings type. This module combines them.

mod deprecated;

use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use varve_bucket::{BucketConfig, CatalogConfig, Objstore};
use varve_cluster::{Address, ClusterConfig, RpcConfig};
use varve_distributor::{Overrides, OverridesConfig};
use varve_runtime::config::{
    ByteSize, DeprecatedKey, HumanDuration, ListenAddress, Settings, Variables,
    parse_expanded_settings, to_yaml,
};
use varve_runtime::{Files, LogFormat};

use self::deprecated::DEPRECATED_KEYS;
use crate::cli::Failure;

/// A component that a process can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Validates writes and forwards them to ingesters.
    Distributor,
    /// Stores recent samples and ships them to the bucket.
    Ingester,
    /// Evaluates queries.
    Querier,
    /// Reads blocks from the bucket.
    StoreGateway,
    /// Compacts blocks, applies retention and collects garbage.
    Compactor,
    /// Evaluates recording and alerting rules.
    Ruler,
}

impl Role {
    const ALL: [(&'static str, Self); 6] = [
        ("distributor", Self::Distributor),
        ("ingester", Self::Ingester),
        ("querier", Self::Querier),
        ("store-gateway", Self::StoreGateway),
        ("compactor", Self::Compactor),
        ("ruler", Self::Ruler),
    ];

    /// Returns the name of the role, as used on the command line.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, role)| *role == self).map_or("", |(name, _)| name)
    }

    /// Parses a role name, or `all` for every role.
    pub(crate) fn parse(word: &str) -> Result<Vec<Self>, String> {
        if word == "all" {
            return Ok(Self::ALL.map(|(_, role)| role).to_vec());
        }
        let role_entry = Self::ALL.iter().find(|(name, _)| *name == word);
        role_entry.map(|(_, role)| vec![*role]).ok_or_else(|| {
            let names = Self::ALL.map(|(name, _)| name).join(", ");
            format!("unknown role {word:?}: expected {names}, or all")
        })
    }
}

/// The complete configuration of a process.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Config {
    /// Roles that this process runs.
    pub roles: Vec<Role>,
    /// Directory for all local data of this process, such as the WAL and caches.
    pub data_dir: PathBuf,
    pub server: ServerConfig,
    pub auth: varve_auth::Section,
    pub log: LogConfig,
    pub bucket: BucketSection,
    pub catalog: CatalogConfig,
    pub cluster: ClusterConfig,
    pub rpc: RpcConfig,
    pub limits: LimitsSection,
    pub tenants: varve_tenants::Config,
    pub distributor: varve_distributor::Config,
    pub ingester: varve_ingester::Config,
    pub querier: varve_querier::Config,
    pub federation: varve_federation::Config,
    pub store_gateway: varve_store_gateway::Config,
    pub compactor: varve_compactor::Config,
    pub ruler: varve_ruler::Config,
    /// The value of `--retention`, which also overrides the default in a limits file.
    #[serde(skip)]
    pub retention_flag: Option<HumanDuration>,
    /// The variables that `--config-expand-env` expands.
    #[serde(skip)]
    pub variables: Variables,
}

/// Listeners, HTTP API options and graceful shutdown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ServerConfig {
    /// Listen address of the HTTP API, such as `:9009` or `localhost:9009`. If empty, Varve listens
    /// on port 9009 of 127.0.0.1 and, with a remote bucket, of the network interface that connects
    /// to the bucket.
    pub http_listen: Option<ListenAddress>,
    /// Listen address for gRPC between Varve processes. If empty, Varve listens on the network
    /// interface used to connect to the bucket, on port 9095 or on a free port if 9095 is in use.
    pub grpc_listen: Option<ListenAddress>,
    /// Host and port at which other processes reach this process by gRPC. If empty, the gRPC listen
    /// address is used.
    pub advertise_address: String,
    /// Path of a web configuration file with TLS settings and basic auth users for the HTTP API.
    /// The format matches Prometheus' `--web.config.file`. The file is reloaded when it changes.
    pub web_config_file: Option<PathBuf>,
    /// Maximum size of a write request body before decompression. The per-tenant limit
    /// `max_request_bytes` may be lower.
    pub max_write_body: ByteSize,
    /// Name of the HTTP header that specifies the tenant. `X-Scope-OrgID` and `THANOS-TENANT` are
    /// always accepted too. A request fails with 400 if these headers or its path specify different
    /// tenants.
    pub tenant_header: varve_api::TenantHeader,
    /// Whether to use the basic auth user name as the tenant ID if neither a header nor the path
    /// specifies a tenant. Use this for senders that cannot set headers. Unless authentication is
    /// configured, a client can act as any tenant.
    pub tenant_from_basic_auth: bool,
    /// URL path prefix, such as `/varve`, under which all routes are served in addition to `/`. Use
    /// this behind a proxy that does not strip the prefix.
    pub path_prefix: String,
    /// Whether the `delete_series` and `clean_tombstones` endpoints are enabled, like Prometheus'
    /// `--web.enable-admin-api`.
    pub admin_api: bool,
    /// Maximum age of an HTTP connection. An older connection is closed after its next response, so
    /// that a load balancer can move senders to new processes. The age is randomly reduced by up to
    /// 25% for each connection. 0 disables the limit.
    pub max_connection_age: HumanDuration,
    /// Maximum time for which readiness waits while catalogs and block footers are loaded. Loading
    /// then continues in the background. 0 disables the warm-up.
    pub warm_up_timeout: HumanDuration,
    /// Timeout for a graceful shutdown. Remaining work is then aborted. No acknowledged write is
    /// lost, because the WAL is replayed at the next start.
    pub shutdown_timeout: HumanDuration,
}

/// Logging to standard error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LogConfig {
    /// Log filter: a level such as `info`, optionally with per-module levels as in
    /// `warn,varve_head=debug`.
    pub filter: String,
    /// Log format: `text` or `json`.
    pub format: LogFormat,
}

/// The object storage bucket that holds all blocks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BucketSection {
    /// URL of the bucket: `file:///path`, `s3://bucket/prefix`, `az://container/prefix`,
    /// `gs://bucket/prefix` or `memory://name`. If empty, a directory inside `data_dir` is used.
    pub url: String,
    /// Path of a Thanos `objstore.yml` that describes the bucket and its credentials, as an
    /// alternative to `bucket.url`. The file is read at startup.
    pub objstore_config_file: Option<PathBuf>,
    /// Timeouts, retries and provider-specific options.
    pub client: BucketConfig,
    /// The content of `objstore_config_file`.
    #[serde(skip)]
    pub objstore: Option<Objstore>,
}

/// Per-tenant limits and retention.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LimitsSection {
    /// Path of a limits file with the keys `defaults` and `tenants`. If set, it replaces
    /// `limits.inline`. The file is reloaded when it changes.
    pub file: Option<PathBuf>,
    /// The limits that apply if `limits.file` is not set.
    pub inline: OverridesConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            roles: Role::ALL.map(|(_, role)| role).to_vec(),
            data_dir: PathBuf::from("varve-data"),
            server: ServerConfig::default(),
            auth: Default::default(),
            log: LogConfig::default(),
            bucket: BucketSection::default(),
            catalog: CatalogConfig::default(),
            cluster: ClusterConfig::default(),
            rpc: RpcConfig::default(),
            limits: LimitsSection::default(),
            tenants: Default::default(),
            distributor: Default::default(),
            ingester: Default::default(),
            querier: Default::default(),
            federation: Default::default(),
            store_gateway: Default::default(),
            compactor: Default::default(),
            ruler: Default::default(),
            retention_flag: None,
            variables: Variables::default(),
        }
    }
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            http_listen: None,
            grpc_listen: None,
            advertise_address: String::new(),
            web_config_file: None,
            max_write_body: ByteSize(64 << 20),
            tenant_header: varve_api::TenantHeader::default(),
            tenant_from_basic_auth: false,
            path_prefix: String::new(),
            admin_api: false,
            max_connection_age: HumanDuration::from_secs(5 * 60),
            warm_up_timeout: HumanDuration::from_secs(5),
            shutdown_timeout: HumanDuration::from_secs(60),
        }
    }
}

impl Default for LogConfig {
    fn default() -> Self {
        Self { filter: "info,foyer=warn,foyer_storage=warn".to_owned(), format: LogFormat::Text }
    }
}

impl Config {
    /// Reads a configuration file. Unknown keys are rejected, and deprecated keys produce warnings.
    pub(crate) fn read(path: &Path, variables: &mut Variables) -> Result<Settings<Self>, Failure> {
        let text = std::fs::read_to_string(path)
            .map_err(|e| format!("failed to read configuration file {}: {e}", path.display()))?;
        parse_file(path, &text, DEPRECATED_KEYS, variables)
            .map_err(|e| format!("invalid configuration file {e}").into())
    }

    /// Reads `bucket.objstore_config_file`, if it is set. Returns its warnings.
    pub(crate) fn read_objstore(&mut self) -> Result<Vec<String>, Failure> {
        let Some(path) = &self.bucket.objstore_config_file else { return Ok(Vec::new()) };
        if !self.bucket.url.is_empty() {
            return Err("set only one of bucket.url (--bucket-url) and \
                        bucket.objstore_config_file (--objstore-config-file)"
                .into());
        }
        let Settings { value, warnings } = Objstore::read(path, &mut self.variables)?;
        self.bucket.objstore = Some(value);
        Ok(warnings)
    }

    /// Checks the constraints that the types do not enforce. `run/check.rs` has the checks that
    /// read files.
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        if self.roles.is_empty() {
            return Err("`roles` must contain at least one role".into());
        }
        let concurrency = [
            ("ingester.build_concurrency", self.ingester.build_concurrency),
            ("ingester.upload_concurrency", self.ingester.upload_concurrency),
            ("ingester.select_concurrency", self.ingester.select_concurrency),
            ("compactor.compaction_concurrency", self.compactor.compaction_concurrency),
            ("ruler.concurrency", self.ruler.concurrency),
        ];
        if let Some((name, _)) = concurrency.iter().find(|(_, n)| *n > Semaphore::MAX_PERMITS) {
            return Err(format!("{name} must be at most {}", Semaphore::MAX_PERMITS).into());
        }
        self.advertise_address()?;
        self.cluster.validate()?;
        self.catalog.validate().map_err(|e| format!("catalog: {e}"))?;
        self.store_gateway.validate()?;
        self.ingester.validate()?;
        self.compactor.validate()?;
        self.querier.sharding.validate()?;
        self.federation.validate()?;
        self.ruler.validate()?;
        self.tenants.validate()?;
        Ok(())
    }

    /// Returns `server.advertise_address`, if it is set.
    pub(crate) fn advertise_address(&self) -> Result<Option<Address>, String> {
        let address = Some(&self.server.advertise_address).filter(|address| !address.is_empty());
        let parsed = address.map(|address| address.parse::<Address>()).transpose();
        parsed.map_err(|e| format!("invalid server.advertise_address: {e}"))
    }

    /// Returns whether this process runs `role`.
    pub(crate) fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Loads the per-tenant limits from `limits.file`, or else from `limits.inline`. Calls `warn`
    /// for each deprecated key in the file, and for limits that probably have no effect.
    pub(crate) fn overrides(&self, files: &mut Files, warn: fn(&str)) -> Result<Overrides, String> {
        let mut variables = self.variables.clone();
        let config = match &self.limits.file {
            None => self.limits.inline.clone(),
            Some(path) => {
                let text = files.read_text(path)?;
                let file: Settings<OverridesConfig> =
                    parse_file(path, &text, &limits_file_keys(), &mut variables)
                        .map_err(|e| format!("invalid limits file {e}"))?;
                file.warnings.iter().for_each(|warning| warn(warning));
                if text.trim().is_empty() {
                    warn(&format!(
                        "limits file {} is empty, so only the built-in defaults apply",
                        path.display()
                    ));
                }
                let mut config = file.value;
                config.defaults.retention = self.retention_flag.or(config.defaults.retention);
                config
            }
        };
        config.warnings().iter().for_each(|warning| warn(&variables.redact(warning)));
        let features: Vec<&str> = self.querier.features.clone().into();
        if config.enables_deltas() && !features.contains(&"use-start-timestamps") {
            warn(
                "otlp_native_delta_ingestion is enabled, but querier.features lacks \
                 use-start-timestamps, so rate and increase return wrong results for deltas; \
                 enable the feature, or query deltas with sum_over_time",
            );
        }
        Overrides::new(&config).map_err(|e| variables.redact(&e.to_string()))
    }

    /// Returns the bucket URL, or the path of the default local bucket.
    pub(crate) fn bucket_url(&self) -> String {
        if let Some(objstore) = &self.bucket.objstore {
            objstore.url().to_owned()
        } else if self.bucket.url.is_empty() {
            self.data_dir.join("bucket").to_string_lossy().into_owned()
        } else {
            self.bucket.url.clone()
        }
    }

    /// Returns the client settings of the bucket, including the settings of its objstore file.
    pub(crate) fn bucket_client(&self) -> BucketConfig {
        let BucketSection { client, objstore, .. } = &self.bucket;
        objstore.as_ref().map_or_else(|| client.clone(), |objstore| objstore.client(client))
    }

    /// Returns the directory of the store-gateway's disk cache.
    pub(crate) fn cache_dir(&self) -> PathBuf {
        self.store_gateway.cache.disk_dir.clone().unwrap_or_else(|| self.data_dir.join("cache"))
    }

    /// Returns the directory of the ingester's WAL and sealed files.
    pub(crate) fn ingester_dir(&self) -> PathBuf {
        self.data_dir.join("ingester")
    }

    /// Returns the directory for local copies of catalogs.
    pub(crate) fn catalog_dir(&self) -> PathBuf {
        self.data_dir.join("catalog")
    }

    /// Returns the configuration as YAML, with provider options, headers and passwords masked.
    /// Expanded values are shown as they are written in the file.
    pub(crate) fn to_public_yaml(&self) -> Result<String, Failure> {
        let mut masked = self.clone();
        if masked.limits.file.is_some() {
            // These limits are not in effect, so they were not checked for passwords.
            masked.limits.inline = OverridesConfig::default();
        }
        let headers = masked.federation.clusters.iter_mut().flat_map(|c| c.headers.values_mut());
        let alertmanagers = &mut masked.ruler.alerting.alertmanagers;
        let passwords = alertmanagers.iter_mut().flat_map(|entry| {
            let password = entry.basic_auth.iter_mut().map(|user| &mut user.password);
            password.chain(entry.authorization.iter_mut().map(|entry| &mut entry.credentials))
        });
        let passwords = passwords.filter(|password| !password.is_empty());
        let options = masked.bucket.client.options.values_mut();
        for value in options.chain(headers).chain(passwords) {
            "<secret>".clone_into(value);
        }
        Ok(self.variables.redact_yaml(&to_yaml(&masked)?)?)
    }
}

/// Parses the content of a settings file. The error and the warnings start with the file's path.
fn parse_file<T: DeserializeOwned + Default>(
    path: &Path,
    text: &str,
    deprecated_keys: &[DeprecatedKey],
    variables: &mut Variables,
) -> Result<Settings<T>, String> {
    let path = path.display();
    let Settings { value, warnings } = parse_expanded_settings(text, deprecated_keys, variables)
        .map_err(|e| format!("{path}: {e}"))?;
    let warnings = warnings.iter().map(|warning| format!("{path}: {warning}")).collect();
    Ok(Settings { value, warnings })
}

/// Returns the deprecated keys of a limits file, which has the structure of `limits.inline`.
fn limits_file_keys() -> Vec<DeprecatedKey> {
    let relative = |key: &DeprecatedKey| {
        Some(DeprecatedKey { section: key.section.strip_prefix("limits.inline.")?, ..*key })
    };
    DEPRECATED_KEYS.iter().filter_map(relative).collect()
}
