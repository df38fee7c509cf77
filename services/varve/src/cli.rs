//! The command-line interface.
//!
//! Flags take precedence over `VARVE_*` environment variables, which take precedence over the
//! configuration file.

use std::path::{Path, PathBuf};

use clap::{Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use futures::FutureExt;
use varve_config::{Config, ConfigFile, Role};
use varve_runtime::config::{HumanDuration, ListenAddress, Settings, Variables};
use varve_runtime::memory::with_roles;

use crate::cluster::ClusterCommand;
use crate::config::ConfigCommand;
use crate::demo::DemoFlags;
use crate::rules::RulesCommand;
use crate::tenants::TenantsCommand;
use crate::{run, tools};

/// The error type of commands. Its message is shown to the user.
pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// Horizontally scalable long-term storage for Prometheus.
#[derive(Debug, Parser)]
#[command(name = "varve", version, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    run: RunFlags,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run the server (the default command).
    Run(RunFlags),
    /// Run a temporary server with simulated clusters, a month of history and a firing alert.
    Demo(DemoFlags),
    /// Inspect the configuration.
    Config {
        #[command(subcommand)]
        command: ConfigCommand,
    },
    /// Inspect the cluster and remove nodes.
    Cluster {
        #[command(subcommand)]
        command: ClusterCommand,
    },
    /// Show the usage and limits of tenants, and delete tenants.
    Tenants {
        #[command(subcommand)]
        command: TenantsCommand,
    },
    /// Backfill recording and alerting rules.
    Rules {
        #[command(subcommand)]
        command: RulesCommand,
    },
    /// Copy a consistent snapshot of the bucket to a backup, while Varve is running. An interrupted
    /// backup resumes when it is run again.
    Backup(Box<tools::backup::BackupFlags>),
    /// Restore the bucket from a snapshot or from a plain copy, or restore one tenant's samples into
    /// the running cluster.
    Restore(Box<tools::restore::RestoreFlags>),
    /// Import, export, compare and repair stored data.
    Tools {
        #[command(subcommand)]
        command: Box<tools::ToolsCommand>,
    },
    /// Print a shell completion script.
    Completions {
        /// Shell to generate the script for.
        shell: Shell,
    },
}

/// The flags that determine the configuration.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct RunFlags {
    /// Comma-separated roles to run: distributor, ingester, querier, store-gateway, compactor,
    /// ruler, or all [default: all].
    #[arg(long, env = "VARVE_ROLES", value_delimiter = ',')]
    roles: Vec<String>,
    /// Path of the YAML configuration file.
    #[arg(long, env = "VARVE_CONFIG_FILE")]
    pub(crate) config_file: Option<PathBuf>,
    /// Expand `${NAME}` and `${NAME:-default}` in the configuration file, the limits file and
    /// objstore files. An unset variable without a default is an error.
    #[arg(long, env = "VARVE_CONFIG_EXPAND_ENV")]
    config_expand_env: bool,
    /// Directory for local data, such as the WAL and caches [default: varve-data].
    #[arg(long, env = "VARVE_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Listen address of the HTTP API, such as :9009 or localhost:9009 [default: port 9009 on
    /// 127.0.0.1 and, with authentication and a remote bucket, on the network interface used to
    /// connect to the bucket].
    #[arg(long, env = "VARVE_HTTP_LISTEN")]
    http_listen: Option<ListenAddress>,
    /// Let all clients change the cluster, and read profiles and the configuration, while
    /// authentication is disabled. Sets server.remote_admin.
    #[arg(long, env = "VARVE_REMOTE_ADMIN")]
    remote_admin: bool,
    /// Listen address for gRPC between Varve processes [default: port 9095, or a free port if 9095
    /// is in use, on the network interface used to connect to the bucket].
    #[arg(long, env = "VARVE_GRPC_LISTEN")]
    grpc_listen: Option<ListenAddress>,
    /// Host and port at which other processes reach this process by gRPC [default: the gRPC listen
    /// address].
    #[arg(long, env = "VARVE_ADVERTISE_ADDRESS")]
    advertise_address: Option<String>,
    /// Name of this node in the cluster. It should be unique, and stay the same if the node's disk
    /// is replaced [default: the host name].
    #[arg(long, env = "VARVE_NODE_NAME")]
    node_name: Option<String>,
    /// URL of the object storage bucket: file:///path, s3://bucket/prefix, az://container/prefix,
    /// gs://bucket/prefix or memory://name [default: a directory inside the data directory].
    #[arg(long, env = "VARVE_BUCKET_URL")]
    bucket_url: Option<String>,
    /// Path of a Thanos objstore.yml that describes the bucket and its credentials, as an
    /// alternative to --bucket-url.
    #[arg(long, env = "VARVE_OBJSTORE_CONFIG_FILE", alias = "objstore.config-file")]
    objstore_config_file: Option<PathBuf>,
    /// How long samples are kept, such as 90d or 1y; 0 keeps them forever. Overrides the default
    /// retention in the limits, but not the retention of individual tenants [default: 0].
    #[arg(long, env = "VARVE_RETENTION")]
    retention: Option<HumanDuration>,
    /// Failure domain of this process, such as its availability zone. Sets cluster.zone.
    #[arg(long, env = "VARVE_ZONE")]
    zone: Option<String>,
    /// Name of the Kubernetes node whose zone label is used if no zone is set. The label is read at
    /// startup, from the API server of the zone_lookup settings.
    #[arg(long, env = "VARVE_ZONE_FROM_NODE")]
    pub(crate) zone_from_node: Option<String>,
    /// Comma-separated Prometheus feature flags to enable, such as promql-experimental-functions.
    /// Adds to querier.features.
    #[arg(long, env = "VARVE_ENABLE_FEATURE", value_delimiter = ',')]
    enable_feature: Vec<String>,
    /// Log filter, such as info or warn,varve_head=debug. Sets log.filter.
    #[arg(long, env = "VARVE_LOG")]
    log: Option<String>,
}

impl Cli {
    /// Runs the selected command.
    pub(crate) fn execute(self) -> Result<(), Failure> {
        match self.command {
            None => run::run(&self.run),
            Some(Command::Run(flags)) => run::run(&flags),
            Some(Command::Demo(flags)) => flags.execute(),
            Some(Command::Config { command }) => command.execute(),
            Some(Command::Cluster { command }) => command.execute(),
            Some(Command::Tenants { command }) => command.execute(),
            Some(Command::Rules { command }) => command.execute(),
            Some(Command::Backup(flags)) => {
                tools::block_on(tools::backup::run(*flags).boxed_local())
            }
            Some(Command::Restore(flags)) => {
                tools::block_on(tools::restore::run(*flags).boxed_local())
            }
            Some(Command::Tools { command }) => command.execute(),
            Some(Command::Completions { shell }) => {
                // Use a buffer, because the generator panics if its output is a closed pipe.
                let mut script = Vec::new();
                clap_complete::generate(shell, &mut Self::command(), "varve", &mut script);
                print(&String::from_utf8(script)?)
            }
        }
    }
}

impl RunFlags {
    /// Selects a configuration file that was passed as an argument. It replaces the file of the
    /// environment variable, but conflicts with the flag.
    pub(crate) fn set_config_file(&mut self, path: PathBuf) -> Result<(), Failure> {
        let replaced = self.config_file.replace(path).map(PathBuf::into_os_string);
        if replaced.is_some() && replaced != std::env::var_os("VARVE_CONFIG_FILE") {
            return Err(
                "pass the configuration file either as an argument or with --config-file".into()
            );
        }
        Ok(())
    }

    /// Returns the flags that select the configuration file in a suggested command, each after a
    /// space. The file can have the credentials of the bucket.
    pub(crate) fn config_flags(&self) -> String {
        let Some(path) = &self.config_file else { return String::new() };
        let expand = if self.config_expand_env { " --config-expand-env" } else { "" };
        format!(" --config-file {}{expand}", varve_model::shell::quote(&path.to_string_lossy()))
    }

    /// Returns the flags with which a suggested command opens the bucket of `config`. They contain no
    /// value from the configuration file other than the data directory.
    fn bucket_flags(&self, config: &Config) -> String {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let local = |path: &Path| absolute(path).to_string_lossy().into_owned();
        let url =
            |url: &String| if url.contains("://") { url.clone() } else { local(url.as_ref()) };
        let is_default =
            config.bucket.url.is_empty() && config.bucket.objstore_config_file.is_none();
        let values = [
            ("--config-file", self.config_file.as_deref().map(local)),
            ("--objstore-config-file", self.objstore_config_file.as_deref().map(local)),
            ("--bucket-url", self.bucket_url.as_ref().map(url)),
            ("--data-dir", is_default.then(|| local(&config.data_dir))),
        ];
        let flags = values
            .into_iter()
            .filter_map(|(flag, value)| Some(varve_model::shell::option(flag, &value?)));
        let expand = self.config_expand_env.then(|| "--config-expand-env".to_owned());
        Vec::from_iter(flags.chain(expand)).join(" ")
    }

    /// Returns the effective configuration and prints its warnings to standard error.
    pub(crate) fn config(&self) -> Result<Config, Failure> {
        let Settings { value: config, warnings } = self.load_config()?;
        warnings.iter().for_each(|warning| print_warning(warning));
        Ok(config)
    }

    /// Combines the flags, the environment and the configuration file, and validates the result.
    ///
    /// Warnings are returned instead of logged, because logging can only be
    /// initialized after the configuration is loaded.
    pub(crate) fn load_config(&self) -> Result<Settings<Config>, Failure> {
        let file = self.config_file.as_deref().map(ConfigFile::read).transpose()?;
        let combine = || self.combine(file.as_ref());
        // The default sizes depend on the roles, which the file may set.
        let roles = combine()?.value.role_names();
        let Settings { value: mut config, mut warnings } = with_roles(&roles, combine)?;
        warnings.extend(config.read_objstore()?);
        warnings.extend(config.check_bucket_scheme()?);
        warnings.extend(config.divide_memory());
        config.validate().map_err(|e| config.variables.redact(&e.to_string()))?;
        Ok(Settings { value: config, warnings })
    }

    /// Parses the configuration file and applies the flags.
    fn combine(&self, file: Option<&ConfigFile<'_>>) -> Result<Settings<Config>, Failure> {
        let mut variables = if self.config_expand_env {
            Variables::from_environment()
        } else {
            Variables::disabled()
        };
        let Settings { value: mut config, warnings } = match file {
            Some(file) => file.parse(&mut variables)?,
            None => Settings::default(),
        };
        config.variables = variables;
        if !self.roles.is_empty() {
            let roles: Result<Vec<_>, _> = self.roles.iter().map(|r| Role::parse(r)).collect();
            config.roles = roles.map_err(|e| format!("--roles or VARVE_ROLES: {e}"))?.concat();
        }
        if let Some(dir) = &self.data_dir {
            config.data_dir.clone_from(dir);
        }
        if let Some(address) = &self.http_listen {
            config.server.http_listen = Some(address.clone());
        }
        config.server.remote_admin |= self.remote_admin;
        if let Some(address) = &self.grpc_listen {
            config.server.grpc_listen = Some(address.clone());
        }
        if let Some(address) = &self.advertise_address {
            config.server.advertise_address.clone_from(address);
        }
        if let Some(name) = &self.node_name {
            config.cluster.node_name.clone_from(name);
        }
        if let Some(url) = &self.bucket_url {
            config.bucket.url.clone_from(url);
        }
        if let Some(path) = &self.objstore_config_file {
            config.bucket.objstore_config_file = Some(path.clone());
        }
        if let Some(retention) = self.retention {
            config.limits.inline.defaults.retention = Some(retention);
            config.retention_flag = Some(retention);
        }
        if let Some(zone) = &self.zone {
            config.cluster.zone.clone_from(zone);
        }
        for name in self.enable_feature.iter().map(|n| n.trim()).filter(|n| !n.is_empty()) {
            let enabled = config.querier.features.enable(name);
            enabled.map_err(|e| format!("--enable-feature or VARVE_ENABLE_FEATURE: {e}"))?;
        }
        if let Some(filter) = &self.log {
            config.log.filter.clone_from(filter);
        }
        config.bucket_flags = self.bucket_flags(&config);
        Ok(Settings { value: config, warnings })
    }
}

/// Prints a line to standard output. A closed pipe is not an error.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    use std::io::Write;
    match writeln!(std::io::stdout(), "{}", text.trim_end()) {
        Err(e) if e.kind() != std::io::ErrorKind::BrokenPipe => Err(e.into()),
        _ => Ok(()),
    }
}

/// Prints a warning to standard error. Commands other than `run` do not initialize logging.
#[expect(clippy::print_stderr, reason = "standard output is reserved for the command's result")]
pub(crate) fn print_warning(warning: &str) {
    eprintln!("varve: warning: {warning}");
}
