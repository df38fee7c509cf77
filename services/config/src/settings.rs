//! The top-level settings, which combine the settings types of all roles.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use varve_bucket::{BucketConfig, CatalogConfig, Objstore};
use varve_cluster::{ClusterConfig, RpcConfig};
use varve_distributor::OverridesConfig;
use varve_kubernetes::ApiServerConfig;
use varve_runtime::LogFormat;
use varve_runtime::config::{ByteSize, DeprecatedKey, HumanDuration, ListenAddress, Variables};

/// The renamed keys that still load, with a warning. RELEASE.md defines how long they stay.
pub const DEPRECATED_KEYS: &[DeprecatedKey] = &[];

/// A component that a process can run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Role {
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
    pub fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, role)| *role == self).map_or("", |(name, _)| name)
    }

    /// Parses a role name, or `all` for every role.
    pub fn parse(word: &str) -> Result<Vec<Self>, String> {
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
#[expect(missing_docs, reason = "the reference describes a section with the comment of its type")]
pub struct Config {
    /// Roles that this process runs.
    pub roles: Vec<Role>,
    /// Directory for all local data of this process, such as the WAL and caches.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub data_dir: PathBuf,
    pub server: ServerConfig,
    pub auth: varve_auth::Section,
    pub log: LogConfig,
    pub bucket: BucketSection,
    pub catalog: CatalogConfig,
    pub cluster: ClusterConfig,
    /// The Kubernetes API server from which `--zone-from-node` reads the zone. The defaults work in
    /// a pod.
    pub zone_lookup: ApiServerConfig,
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
    /// The flags with which another command opens the same bucket, quoted for the shell.
    #[serde(skip)]
    pub bucket_flags: String,
    /// The variables that `--config-expand-env` expands.
    #[serde(skip)]
    pub variables: Variables,
}

/// Listeners, HTTP API options and graceful shutdown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct ServerConfig {
    /// Listen address of the HTTP API, such as `:9009` or `localhost:9009`. If empty, Varve listens
    /// on port 9009 of 127.0.0.1. With authentication and a remote bucket, it also listens on the
    /// network interface that connects to the bucket.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub http_listen: Option<ListenAddress>,
    /// Listen address for gRPC between Varve processes. If empty, Varve listens on the network
    /// interface used to connect to the bucket, on port 9095 or on a free port if 9095 is in use.
    pub grpc_listen: Option<ListenAddress>,
    /// Host and port at which other processes reach this process by gRPC. If empty, the gRPC listen
    /// address is used.
    pub advertise_address: String,
    /// Path of a web configuration file with TLS settings and basic auth users for the HTTP API.
    /// The format matches Prometheus' `--web.config.file`. The file is reloaded when it changes.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub web_config_file: Option<PathBuf>,
    /// Maximum size of a write request body before decompression. The per-tenant limit
    /// `max_request_bytes` may be lower.
    #[serde(deserialize_with = "ByteSize::of_message")]
    pub max_write_body: ByteSize,
    /// Maximum memory for the bodies, parameters, syntax trees and regular expressions of in-flight
    /// requests other than writes, and for the send buffers of responses. The first 128KiB of each
    /// request do not count. Requests over the limit fail with 503. A request that needs more than
    /// three quarters of it fails with 413.
    pub max_inflight_request_bytes: ByteSize,
    /// Name of the HTTP header that specifies the tenant. `X-Scope-OrgID` and `THANOS-TENANT` are
    /// always accepted too. A request fails with 400 if these headers or its path specify different
    /// tenants.
    #[cfg_attr(feature = "schema", schemars(with = "String"))]
    pub tenant_header: varve_api::TenantHeader,
    /// Whether to use the basic auth user name as the tenant ID if neither a header nor the path
    /// specifies a tenant. Use this for senders that cannot set headers. Unless authentication is
    /// configured, a client can act as any tenant.
    pub tenant_from_basic_auth: bool,
    /// URL path prefix, such as `/varve`, under which all routes are served in addition to `/`. Use
    /// this behind a proxy that does not strip the prefix.
    pub path_prefix: String,
    /// Origins whose web pages may use the query routes, such as `https://grafana.example.org`. `*`
    /// allows all origins. No other route accepts requests from pages of another origin.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub cors_origins: Vec<varve_api::AllowedOrigin>,
    /// Public host names that a loopback listener accepts without authentication. `*` allows all
    /// names. Set this behind a proxy on the same machine that forwards the `Host` header.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub allowed_hosts: Vec<varve_api::AllowedHost>,
    /// Addresses or networks of proxies, such as `10.0.0.0/8`. Logs take the client address from the
    /// `X-Forwarded-For` header of these proxies.
    #[cfg_attr(feature = "schema", schemars(with = "Vec<String>"))]
    pub trusted_proxies: Vec<varve_api::Network>,
    /// Whether the `delete_series` and `clean_tombstones` endpoints are enabled, like Prometheus'
    /// `--web.enable-admin-api`.
    pub admin_api: bool,
    /// Whether all clients may change the cluster, and read profiles and the configuration, while
    /// authentication is disabled. By default, only direct loopback clients may. Deletions also need
    /// `server.admin_api`.
    pub remote_admin: bool,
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LogConfig {
    /// Log filter: a level such as `info`, optionally with per-module levels as in
    /// `warn,varve_head=debug`.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub filter: String,
    /// Log format: `text` or `json`.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub format: LogFormat,
}

/// The object storage bucket that holds all blocks.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct BucketSection {
    /// URL of the bucket: `file:///path`, `s3://bucket/prefix`, `az://container/prefix`,
    /// `gs://bucket/prefix` or `memory://name`. If empty, a directory inside `data_dir` is used.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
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
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct LimitsSection {
    /// Path of a limits file with the keys `defaults` and `tenants`. If set, it replaces
    /// `limits.inline`. The file is reloaded when it changes.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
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
            zone_lookup: ApiServerConfig::default(),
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
            bucket_flags: String::new(),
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
            max_inflight_request_bytes: varve_service::RequestPool::default_size(),
            tenant_header: varve_api::TenantHeader::default(),
            tenant_from_basic_auth: false,
            path_prefix: String::new(),
            cors_origins: Vec::new(),
            allowed_hosts: Vec::new(),
            trusted_proxies: Vec::new(),
            admin_api: false,
            remote_admin: false,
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
