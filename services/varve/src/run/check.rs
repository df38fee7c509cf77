//! Validation of the files that the configuration references, for `varve config check`. Each file
//! is loaded by the same code that the roles use.

use prometheus::Registry;
use varve_auth::{Authenticator, WebConfig};
use varve_federation::Federation;
use varve_promql::engine::EngineOptions;
use varve_runtime::Files;

use super::store_api;
use crate::cli::{Failure, print_warning};
use crate::config::{Config, Role};

/// Loads every file that `config` references.
///
/// # Errors
/// Returns all errors, one per line, each with the path of its file.
pub(crate) fn check_files(config: &Config) -> Result<(), Failure> {
    // Some loaders spawn file watchers, which need a runtime and stop when it is dropped.
    let errors = tokio::runtime::Runtime::new()?.block_on(async { find_errors(config) });
    match errors.as_slice() {
        [] => Ok(()),
        [one] => Err(one.as_str().into()),
        all => Err(format!("{} errors\n  {}", all.len(), all.join("\n  ")).into()),
    }
}

fn find_errors(config: &Config) -> Vec<String> {
    let mut errors = Vec::new();
    let mut record = |setting: &str, error: Option<String>| {
        errors.extend(error.map(|error| format!("{setting}: {error}")));
    };
    record("log.filter", varve_runtime::parse_log_filter(&config.log.filter).err());
    let limits = config.overrides(&mut Files::default(), print_warning);
    if let Some(limits) = limits.as_ref().ok().filter(|_| config.has(Role::Ruler)) {
        // An unreadable file affects only the alerts of its tenant, so it is not an error.
        super::alertmanagers::file_errors(limits).iter().for_each(|error| print_warning(error));
    }
    record("limits", limits.err());
    let web = config.server.web_config_file.as_deref();
    let web_error = web.map(WebConfig::acceptor).transpose().err();
    let is_web_invalid = web_error.is_some();
    record("server.web_config_file", web_error);
    let web = config.server.web_config_file.clone().filter(|_| !is_web_invalid);
    record("auth", Authenticator::new(web, config.auth.clone()).err());
    let peers = &config.rpc.tls;
    if peers.is_enabled() {
        record("rpc.tls", peers.acceptor().and_then(|_| peers.connector()).err());
    }
    if config.has(Role::Querier) {
        record("federation.store_api.tls_server_config", store_api::acceptor(config).err());
    }
    if config.has(Role::Querier) || config.has(Role::Ruler) {
        let federation = Federation::new(config.federation.clone(), &Registry::new());
        errors.extend(federation.err().map(|error| error.to_string()));
    }
    if config.has(Role::Ruler) {
        let mut options = EngineOptions::default();
        config.querier.features.apply(&mut options);
        errors.extend(varve_ruler::check(&config.ruler, &options.parse));
    }
    errors
}
