//! The checks that `varve config check` and `varve run` share, in addition to `Config::validate`.
//!
//! Each file is loaded by the same code that the roles use. The server runs these checks first, so
//! that a process with invalid settings never joins the cluster.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;

use prometheus::Registry;
use varve_auth::{AccessPolicy, Mistake, WebConfig};
use varve_config::{Config, Role};
use varve_distributor::{Limits, Overrides};
use varve_federation::Federation;
use varve_model::TenantId;
use varve_promql::engine::EngineOptions;
use varve_runtime::Files;

use super::store_api;
use crate::cli::{Failure, print_warning};

/// Checks the configuration for `varve config check`.
///
/// # Errors
/// Returns all errors, one per line. They include the mistakes with which a server still starts.
pub(crate) fn check_config(config: &Config) -> Result<(), Failure> {
    let overrides = config.overrides(&mut Files::default(), print_warning);
    let (mut errors, of_users) = startup_errors(config, &overrides)?;
    errors.extend(mistakes(config, &overrides));
    for mistake in of_users {
        let text = format!("auth: {}", mistake.text());
        match mistake {
            // An empty file is the way to disable a user.
            Mistake::EmptyFile(_) => print_warning(&config.variables.redact(&text)),
            _ => errors.push(text),
        }
    }
    if config.has(Role::Ruler) {
        // An unreadable file affects only the alerts of its tenant, so it is not an error.
        let unreadable = overrides.iter().flat_map(super::alertmanagers::file_errors);
        unreadable.for_each(|error| print_warning(&error));
        let mut options = EngineOptions::default();
        config.querier.features.apply(&mut options);
        // Invalid limits have their own error.
        let grants = Arc::new(move |owner: &TenantId, source: &TenantId| {
            overrides.iter().all(|overrides| overrides.tenant(owner).allows_rule_source(source))
        });
        errors.extend(varve_ruler::check(&config.ruler, &options.parse, grants));
    }
    report(config, &errors)
}

/// Checks the configuration before the server starts, and logs its mistakes. The ruler reports the
/// errors in rule files itself, because they can be fixed without a restart.
///
/// # Errors
/// Returns all errors that prevent the start, one per line.
pub(super) fn check_startup(config: &Config) -> Result<(), Failure> {
    // The server logs the warnings of the limits file when it starts to watch the file.
    let overrides = config.overrides(&mut Files::default(), |_| {});
    let (errors, of_users) = startup_errors(config, &overrides)?;
    report(config, &errors)?;
    let of_users = of_users.iter().map(|mistake| format!("auth: {}", mistake.text()));
    for mistake in mistakes(config, &overrides).into_iter().chain(of_users) {
        tracing::warn!("{}", config.variables.redact(&mistake));
    }
    Ok(())
}

fn report(config: &Config, errors: &[String]) -> Result<(), Failure> {
    let message = match errors {
        [] => return Ok(()),
        [one] => one.clone(),
        all => format!("{} errors\n  {}", all.len(), all.join("\n  ")),
    };
    Err(config.variables.redact(&message).into())
}

/// Returns the errors with which a server cannot start, and the mistakes in credential files.
fn startup_errors(
    config: &Config,
    overrides: &Result<Overrides, String>,
) -> Result<(Vec<String>, Vec<Mistake>), Failure> {
    // Some loaders spawn tasks. This runtime accepts the tasks, and is dropped without running them.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    let mut errors = Vec::new();
    let mut record = |setting: &str, error: Option<String>| {
        errors.extend(error.map(|error| format!("{setting}: {error}")));
    };
    record("environment", varve_telemetry::ExportSettings::from_environment().err());
    record("log.filter", varve_runtime::parse_log_filter(&config.log.filter).err());
    record("limits", overrides.as_ref().err().cloned());
    let web = config.server.web_config_file.as_deref();
    let web_error = web.map(WebConfig::acceptor).transpose().err();
    let is_web_invalid = web_error.is_some();
    record("server.web_config_file", web_error);
    let web = config.server.web_config_file.clone().filter(|_| !is_web_invalid);
    let access = AccessPolicy::new(web, config.auth.clone(), config.server.remote_admin);
    record("auth", access.as_ref().err().cloned());
    let access = access.unwrap_or_default();
    let peers = &config.rpc.tls;
    if peers.is_enabled() {
        record("rpc.tls", peers.acceptor().and_then(|_| peers.connector()).err());
    }
    record("data_dir", directory_error(&config.data_dir));
    let url = config.bucket_url();
    let bucket = varve_bucket::validate(&url, &config.bucket_client());
    record("bucket", bucket.err().map(|error| error.to_string()));
    let bucket_dir = url.strip_prefix("file://").unwrap_or(&url);
    if !bucket_dir.contains("://") {
        record("bucket", directory_error(Path::new(bucket_dir)));
    }
    if config.has(Role::StoreGateway) {
        record("store_gateway.cache.disk_dir", directory_error(&config.cache_dir()));
    }
    if config.has(Role::Querier) && config.federation.store_api.listen.is_some() {
        record("federation.store_api.tls_server_config", store_api::acceptor(config).err());
        let bypass = access.check_listener(&config.federation.store_api.tls_server_config).err();
        record("federation.store_api.listen", bypass.map(|error| error.message));
    }
    // Both roles create a querier and the services of the ruler.
    if config.has(Role::Querier) || config.has(Role::Ruler) {
        let log = config.querier.query_log_file.as_deref();
        record("querier.query_log_file", log.and_then(|log| log_file_error(config, log)));
        errors.extend(varve_alerting::check_files(
            "ruler.alerting",
            &config.ruler.alerting.alertmanagers,
        ));
        let federation =
            Federation::new(config.federation.clone(), Box::new(|| false), &Registry::new());
        errors.extend(federation.err().map(|error| error.to_string()));
    }
    Ok((errors, access.authenticator().map(|users| users.mistakes()).unwrap_or_default()))
}

/// Returns an error if a file is in the place of `dir` or of one of its parents. Permissions are
/// not checked, because the server may run as another user.
fn directory_error(dir: &Path) -> Option<String> {
    let file = dir.ancestors().find(|path| path.exists()).filter(|path| !path.is_dir())?;
    Some(format!("failed to create directory {}: {} is a file", dir.display(), file.display()))
}

/// Returns an error if the log file at `path` cannot be written. Leaves no new file behind.
fn log_file_error(config: &Config, path: &Path) -> Option<String> {
    let probe = || -> io::Result<()> {
        match File::create_new(path) {
            Ok(_) => fs::remove_file(path),
            // Opening and closing a named pipe would disconnect its reader.
            Err(_) if path.exists() && !path.is_file() && !path.is_dir() => Ok(()),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                File::options().append(true).create(true).open(path).map(drop)
            }
            // The server creates the data directory.
            Err(_) if path.parent() == Some(&config.data_dir) && !config.data_dir.exists() => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    };
    probe().err().map(|error| format!("failed to open {}: {error}", path.display()))
}

/// Returns the settings that have no effect, but do not keep a server from working.
fn mistakes(config: &Config, overrides: &Result<Overrides, String>) -> Vec<String> {
    let options = varve_bucket::unknown_options(&config.bucket_url(), &config.bucket.client);
    let unknown = |key| format!("bucket.client.options: no provider has the option {key:?}");
    let mut mistakes: Vec<String> = options.into_iter().map(unknown).collect();
    if let Ok(overrides) = overrides {
        mistakes.extend(retention_mistakes(overrides));
    }
    mistakes
}

fn retention_mistakes(overrides: &Overrides) -> Vec<String> {
    let mistake = |owner: &str, limits: &Limits| {
        let (raw, longest) = (limits.raw_retention, limits.longest_retention());
        (!longest.0.is_zero() && raw > longest).then(|| {
            format!(
                "limits of {owner}: raw_retention ({raw}) is longer than retention ({longest}), \
                 so raw samples are deleted after {longest}"
            )
        })
    };
    let (defaults, tenants) = overrides.all();
    // A tenant may have a short retention and inherit the default raw_retention.
    let own = tenants.iter().filter(|(_, limits)| limits.raw_retention != defaults.raw_retention);
    let own = own.filter_map(|(tenant, limits)| mistake(&format!("tenant {tenant}"), limits));
    let mut mistakes: Vec<String> = own.chain(mistake("the defaults", defaults)).collect();
    mistakes.sort_unstable();
    mistakes
}
