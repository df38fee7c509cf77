//! The process configuration: one strict YAML file, which flags and environment variables override.

mod memory;
mod nonzero;
mod retention;
mod settings;

use std::cell::Cell;
use std::path::{Path, PathBuf};

use serde::de::{DeserializeOwned, IgnoredAny};
use tokio::sync::Semaphore;
use varve_bucket::{BucketConfig, Objstore};
use varve_cluster::Address;
use varve_distributor::{Overrides, OverridesConfig};
use varve_model::check_replica_label;
use varve_runtime::Files;
use varve_runtime::config::{
    ConfigError, DeprecatedKey, Settings, Variables, parse, parse_expanded_settings, to_yaml,
};

pub use self::settings::{
    BucketSection, Config, DEPRECATED_KEYS, LimitsSection, LogConfig, Role, ServerConfig,
};

/// An error whose message is shown to the user.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The content of a configuration file. The file can be a pipe, so it is read only once.
pub struct ConfigFile<'a> {
    path: &'a Path,
    text: String,
}

impl<'a> ConfigFile<'a> {
    /// Reads the file at `path`.
    pub fn read(path: &'a Path) -> Result<Self, Failure> {
        let text = std::fs::read_to_string(path)
            .map_err(|e| format!("failed to read configuration file {}: {e}", path.display()))?;
        Ok(Self { path, text })
    }

    /// Parses the content. Unknown keys are rejected, and deprecated keys produce warnings.
    pub fn parse(&self, variables: &mut Variables) -> Result<Settings<Config>, Failure> {
        parse_file(self.path, &self.text, DEPRECATED_KEYS, variables)
            .map_err(|e| format!("invalid configuration file {e}").into())
    }
}

impl Config {
    /// Parses settings that do not come from a file.
    pub fn from_yaml(yaml: &str) -> Result<Self, ConfigError> {
        parse(yaml)
    }

    /// Reads `bucket.objstore_config_file`, if it is set. Returns its warnings.
    pub fn read_objstore(&mut self) -> Result<Vec<String>, Failure> {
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

    /// Checks the constraints that the types do not enforce. The binary has the checks that read
    /// files.
    pub fn validate(&self) -> Result<(), Failure> {
        if self.roles.is_empty() {
            return Err("`roles` must contain at least one role".into());
        }
        if self.data_dir.as_os_str().is_empty() {
            return Err("`data_dir` must not be empty".into());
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
        self.reject_zeros()?;
        self.advertise_address()?;
        self.cluster.validate()?;
        self.zone_lookup.validate("zone_lookup")?;
        self.catalog.validate().map_err(|e| format!("catalog: {e}"))?;
        self.store_gateway.validate()?;
        self.ingester.validate()?;
        self.compactor.validate()?;
        self.querier.sharding.validate()?;
        self.federation.validate()?;
        for name in &self.federation.replica_labels {
            check_replica_label(name).map_err(|e| format!("federation.replica_labels: {e}"))?;
        }
        self.ruler.validate()?;
        self.tenants.validate()?;
        Ok(())
    }

    /// Returns `server.advertise_address`, if it is set.
    pub fn advertise_address(&self) -> Result<Option<Address>, String> {
        let address = Some(&self.server.advertise_address).filter(|address| !address.is_empty());
        let parsed = address.map(|address| address.parse::<Address>()).transpose();
        parsed.map_err(|e| format!("invalid server.advertise_address: {e}"))
    }

    /// Returns whether this process runs `role`.
    pub fn has(&self, role: Role) -> bool {
        self.roles.contains(&role)
    }

    /// Loads the per-tenant limits from `limits.file`, or else from `limits.inline`. Calls `warn`
    /// for each deprecated key in the file, and for limits that are probably mistakes.
    pub fn overrides(&self, files: &mut Files, warn: fn(&str)) -> Result<Overrides, String> {
        self.load_overrides(files, warn, false)
    }

    /// Returns a function that loads and reloads the limits like [`Config::overrides`]. A reload
    /// fails if the file has become empty, which also happens while a program writes the file.
    pub fn overrides_loader(
        &self,
        warn: fn(&str),
    ) -> impl Fn(&mut Files) -> Result<Overrides, String> + use<> {
        let (config, is_reload) = (self.clone(), Cell::new(false));
        move |files| config.load_overrides(files, warn, is_reload.replace(true))
    }

    fn load_overrides(
        &self,
        files: &mut Files,
        warn: fn(&str),
        is_reload: bool,
    ) -> Result<Overrides, String> {
        let mut variables = self.variables.clone();
        let config = match &self.limits.file {
            None => self.limits.inline.clone(),
            Some(path) => {
                let text = files.read_text(path)?;
                let file: Settings<OverridesConfig> =
                    parse_file(path, &text, &limits_file_keys(), &mut variables)
                        .map_err(|e| format!("invalid limits file {e}"))?;
                file.warnings.iter().for_each(|warning| warn(warning));
                if parse::<Option<IgnoredAny>>(&text).is_ok_and(|content| content.is_none()) {
                    let path = path.display();
                    if is_reload {
                        return Err(format!(
                            "limits file {path} is empty; to remove all limits, write `defaults: {{}}`"
                        ));
                    }
                    warn(&format!(
                        "limits file {path} is empty, so only the built-in defaults apply"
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
        let overrides = Overrides::new(&config).map_err(|e| variables.redact(&e.to_string()))?;
        if let Some(warning) =
            retention::check_periods(&overrides).map_err(|e| variables.redact(&e))?
        {
            warn(&variables.redact(&warning));
        }
        Ok(overrides)
    }

    /// Returns the bucket URL, or the path of the default local bucket.
    pub fn bucket_url(&self) -> String {
        if let Some(objstore) = &self.bucket.objstore {
            objstore.url().to_owned()
        } else if self.bucket.url.is_empty() {
            self.data_dir.join("bucket").to_string_lossy().into_owned()
        } else {
            self.bucket.url.clone()
        }
    }

    /// Returns a warning if `bucket.url` looks like a bucket name, but selects a local directory.
    ///
    /// # Errors
    /// Fails instead if that directory does not exist, because the data would silently go to a disk
    /// that may not be persistent.
    pub fn check_bucket_scheme(&self) -> Result<Option<String>, String> {
        let url = &self.bucket.url;
        if url.is_empty() || url.contains(":/") || url.starts_with(['/', '.']) {
            return Ok(None);
        }
        let message = self.variables.redact(&format!(
            "bucket.url (--bucket-url) {url:?} has no scheme; use s3://{url}, gs://{url} or \
             az://{url} for object storage, or ./{url} for a local directory"
        ));
        if Path::new(url).exists() { Ok(Some(message)) } else { Err(message) }
    }

    /// Returns the client settings of the bucket, including the settings of its objstore file.
    pub fn bucket_client(&self) -> BucketConfig {
        let BucketSection { client, objstore, .. } = &self.bucket;
        objstore.as_ref().map_or_else(|| client.clone(), |objstore| objstore.client(client))
    }

    /// Returns the directory of the store-gateway's disk cache.
    pub fn cache_dir(&self) -> PathBuf {
        self.store_gateway.cache.disk_dir.clone().unwrap_or_else(|| self.data_dir.join("cache"))
    }

    /// Returns the directory of the ingester's WAL and sealed files.
    pub fn ingester_dir(&self) -> PathBuf {
        self.data_dir.join("ingester")
    }

    /// Returns the directory for local copies of catalogs.
    pub fn catalog_dir(&self) -> PathBuf {
        self.data_dir.join("catalog")
    }

    /// Returns the configuration as YAML, with provider options, headers and passwords masked.
    /// Expanded values are shown as they are written in the file.
    pub fn to_public_yaml(&self) -> Result<String, Failure> {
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
        Ok(hide_url_credentials(&self.variables.redact_yaml(&to_yaml(&masked)?)?))
    }
}

/// Replaces the user information and the query string of each URL in `yaml`.
fn hide_url_credentials(yaml: &str) -> String {
    let hide = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else { return word.to_owned() };
        let url = rest.trim_end_matches(|c: char| c.is_whitespace() || matches!(c, '"' | '\''));
        let (location, query) = url.split_once('?').map_or((url, ""), |(at, _)| (at, "?<secret>"));
        // An at sign in a path has a slash before it, but so may a password.
        let is_user = |(user, _): &(&str, &str)| user.contains(':') || !user.contains('/');
        let user = location.rsplit_once('@').filter(is_user);
        let (user, host) = user.map_or(("", location), |(_, at)| ("<secret>@", at));
        format!("{scheme}://{user}{host}{query}{}", &rest[url.len()..])
    };
    let line = |line: &str| match line.trim_start_matches([' ', '-']).starts_with("regex:") {
        true => line.to_owned(),
        false => line.split_inclusive(' ').map(hide).collect(),
    };
    yaml.split_inclusive('\n').map(line).collect()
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
