//! The configuration of a process: one YAML file in which every key must be
//! known, under flags and environment variables.
//!
//! Each role's settings are its own type; this file only puts them together.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use varve_bucket::{BucketConfig, CatalogConfig};
use varve_cluster::{ClusterConfig, RpcConfig};
use varve_distributor::{Overrides, OverridesConfig};
use varve_runtime::config::{ByteSize, HumanDuration, parse, to_yaml};
use varve_runtime::{Files, LogFormat};

use crate::cli::Failure;

/// What a process can be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    /// Takes writes.
    Distributor,
    /// Holds recent data.
    Ingester,
    /// Answers queries.
    Querier,
    /// Serves blocks.
    StoreGateway,
    /// Tidies the bucket.
    Compactor,
    /// Evaluates rules.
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

    /// Its word on the command line.
    pub(crate) fn name(self) -> &'static str {
        Self::ALL.iter().find(|(_, role)| *role == self).map_or("", |(name, _)| name)
    }

    /// The roles that a word names: one, or `all`.
    pub(crate) fn parse(word: &str) -> Result<Vec<Self>, String> {
        if word == "all" {
            return Ok(Self::ALL.map(|(_, role)| role).to_vec());
        }
        let found = Self::ALL.iter().find(|(name, _)| *name == word);
        found.map(|(_, role)| vec![*role]).ok_or_else(|| {
            let names = Self::ALL.map(|(name, _)| name).join(", ");
            format!("role {word:?} is not known: use {names}, or all")
        })
    }
}

/// Everything that can be set.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Config {
    /// What this process is.
    pub roles: Vec<Role>,
    /// Folder for everything that this process keeps on local disk.
    pub data_dir: PathBuf,
    pub server: ServerConfig,
    pub auth: varve_auth::Section,
    pub log: LogConfig,
    pub bucket: BucketSection,
    pub catalog: CatalogConfig,
    pub cluster: ClusterConfig,
    pub rpc: RpcConfig,
    pub limits: LimitsSection,
    pub distributor: varve_distributor::Config,
    pub ingester: varve_ingester::Config,
    pub querier: varve_querier::Config,
    pub federation: varve_federation::Config,
    pub store_gateway: varve_store_gateway::Config,
    pub compactor: varve_compactor::Config,
    pub ruler: varve_ruler::Config,
}

/// Listeners and shutdown.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct ServerConfig {
    /// Address of the HTTP API; empty = port 9009 of 127.0.0.1 and, where the bucket
    /// is not a folder, of the address by which this process reaches it.
    pub http_listen: Option<SocketAddr>,
    /// Address of gRPC between processes; empty = port 9095 (or another, if that is
    /// in use) of the address by which this process reaches the bucket.
    pub grpc_listen: Option<SocketAddr>,
    /// Host and port by which others reach its gRPC; empty = as it listens.
    pub advertise: String,
    /// A file that says how the HTTP API is encrypted and who has which password, as
    /// Prometheus takes it by `--web.config.file`; read again whenever it changes.
    pub web_config_file: Option<PathBuf>,
    /// The largest body of one write, as sent; a tenant's own limit
    /// (`max_request_bytes`) may be lower.
    pub max_write_body: ByteSize,
    /// Whether the user of basic authentication names the tenant of requests
    /// that name none by `X-Scope-OrgID` or path, for senders that cannot set
    /// headers. Unless somebody has a password or a token (`auth`), a client may be any tenant.
    pub tenant_from_basic_auth: bool,
    /// A path, such as `/varve`, below which all is served beside `/`, for proxies that do
    /// not take away the path by which they were asked.
    pub path_prefix: String,
    /// Whether series may be deleted by HTTP (`delete_series`, `clean_tombstones`), as
    /// Prometheus' `--web.enable-admin-api` has it.
    pub admin_api: bool,
    /// A client's connection is closed after its first answer at this age, or up to a quarter
    /// earlier, so that a load balancer spreads senders over new processes; 0 = never.
    pub max_connection_age: HumanDuration,
    /// How long a graceful shutdown may take before what is left is cut off.
    /// Nothing acknowledged is lost by that; it is replayed at the next start.
    pub shutdown_timeout: HumanDuration,
}

/// What the process writes to its standard error.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LogConfig {
    /// Which lines to show, such as `info` or `warn,varve_head=debug`.
    pub filter: String,
    /// `text` or `json`.
    pub format: LogFormat,
}

/// Where blocks are kept, and how to reach it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct BucketSection {
    /// `file:///path`, `s3://bucket/prefix`, `az://container/prefix`,
    /// `gs://bucket/prefix` or `memory://name`; empty = a folder in `data_dir`.
    pub url: String,
    /// Timeouts, retries, and the provider's own options.
    pub client: BucketConfig,
}

/// What tenants may do.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct LimitsSection {
    /// A file with the keys `defaults` and `tenants`, read again whenever it
    /// changes. It takes the place of the two keys below.
    pub file: Option<PathBuf>,
    /// The limits when there is no file.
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
            distributor: Default::default(),
            ingester: Default::default(),
            querier: Default::default(),
            federation: Default::default(),
            store_gateway: Default::default(),
            compactor: Default::default(),
            ruler: Default::default(),
        }
    }
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            http_listen: None,
            grpc_listen: None,
            advertise: String::new(),
            web_config_file: None,
            max_write_body: ByteSize(64 << 20),
            tenant_from_basic_auth: false,
            path_prefix: String::new(),
            admin_api: false,
            max_connection_age: HumanDuration::from_secs(5 * 60),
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
    /// Reads a file; keys that are not known are refused.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let text = std::fs::read_to_string(path)
            .map_err(|e| format!("read configuration {}: {e}", path.display()))?;
        parse(&text).map_err(|e| format!("configuration {}: {e}", path.display()).into())
    }

    /// Checks what types cannot.
    pub(crate) fn validate(&self) -> Result<(), Failure> {
        if self.roles.is_empty() {
            return Err("roles must name at least one role".into());
        }
        self.cluster.validate()?;
        self.catalog.validate().map_err(|e| format!("catalog: {e}"))?;
        self.store_gateway.validate()?;
        self.ingester.validate()?;
        self.compactor.validate()?;
        self.federation.validate()?;
        self.ruler.validate()?;
        Ok(())
    }

    /// Whether this process has a role.
    pub(crate) fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// The limits in force, from the file when there is one.
    pub(crate) fn overrides(&self, files: &mut Files) -> Result<Overrides, String> {
        let config = match &self.limits.file {
            None => self.limits.inline.clone(),
            Some(path) => parse(&files.read_text(path)?)
                .map_err(|e| format!("limits {}: {e}", path.display()))?,
        };
        Overrides::new(&config).map_err(|e| e.to_string())
    }

    /// Where blocks are kept.
    pub(crate) fn bucket_url(&self) -> String {
        if self.bucket.url.is_empty() {
            self.data_dir.join("bucket").to_string_lossy().into_owned()
        } else {
            self.bucket.url.clone()
        }
    }

    /// The configuration as it may be shown: provider options and headers are masked.
    pub(crate) fn to_public_yaml(&self) -> Result<String, Failure> {
        let mut shown = self.clone();
        let headers = shown.federation.clusters.iter_mut().flat_map(|c| c.headers.values_mut());
        let alertmanagers = &mut shown.ruler.alerting.alertmanagers;
        let passwords = alertmanagers.iter_mut().flat_map(|of| {
            let password = of.basic_auth.iter_mut().map(|user| &mut user.password);
            password.chain(of.authorization.iter_mut().map(|of| &mut of.credentials))
        });
        let passwords = passwords.filter(|password| !password.is_empty());
        let options = shown.bucket.client.options.values_mut();
        for value in options.chain(headers).chain(passwords) {
            "<secret>".clone_into(value);
        }
        Ok(to_yaml(&shown)?)
    }
}
