//! Thanos' object storage configuration (`objstore.yml`), translated to a bucket URL and client
//! settings.
//!
//! Each field takes effect or is rejected by name. The exception are the fields that only tune
//! Thanos' own client. They are ignored, with a warning unless they have their default value.

mod azure;
mod gcs;
mod http;
mod reload;
mod s3;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use varve_runtime::config::{Settings, Variables, parse_expanded_settings};

use crate::BucketConfig;
use crate::http::Connector;

/// A bucket that is described by a Thanos `objstore.yml`.
#[derive(Clone, Debug, Default)]
pub struct Objstore {
    url: String,
    storage_class: String,
    connection: Connection,
}

/// The endpoint and credentials from a Thanos `objstore.yml`. They replace the provider options in
/// the environment.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Connection {
    /// Provider options, by their `object_store` key.
    pub(crate) options: BTreeMap<&'static str, String>,
    /// The only environment variables that apply. Empty if the file has credentials.
    pub(crate) environment: &'static [&'static str],
    pub(crate) connector: Connector,
}

impl Objstore {
    /// Reads an `objstore.yml`. The warnings name the fields that are ignored.
    ///
    /// # Errors
    /// Fails if the file is invalid or has a field that cannot take effect. The message names the
    /// file and the field.
    pub fn read(path: &Path, variables: &mut Variables) -> Result<Settings<Self>, String> {
        let text = std::fs::read_to_string(path)
            .map_err(|e| format!("failed to read objstore file {}: {e}", path.display()))?;
        Self::parse(path, &text, variables)
    }

    fn parse(path: &Path, text: &str, variables: &mut Variables) -> Result<Settings<Self>, String> {
        let name = path.display();
        let Settings { value, warnings } = (variables.expand_like_thanos(text))
            .and_then(|text| translate(&text, variables))
            .map_err(|e| format!("invalid objstore file {name}: {}", variables.redact(&e)))?;
        Ok(Settings { value, warnings: warnings.iter().map(|w| format!("{name}: {w}")).collect() })
    }

    /// Returns the bucket's URL, or the path of a local directory.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns `base` with the settings of this file. The provider options and the storage class
    /// of `base` take precedence.
    pub fn client(&self, base: &BucketConfig) -> BucketConfig {
        let mut config = BucketConfig { connection: Some(self.connection.clone()), ..base.clone() };
        if config.storage_class.is_empty() {
            config.storage_class.clone_from(&self.storage_class);
        }
        config
    }
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.options.keys()).finish()
    }
}

/// The field that determines the structure of the rest of the file.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Header {
    r#type: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File<P> {
    #[serde(rename = "type")]
    _provider: String,
    config: P,
    prefix: String,
}

/// The `config` section of one provider.
trait Provider: Default + DeserializeOwned {
    /// Adds the settings to `to`, and returns the bucket's URL without the prefix.
    fn translate(self, to: &mut Translation) -> Result<String, String>;
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Filesystem {
    directory: String,
}

impl Provider for Filesystem {
    fn translate(self, _: &mut Translation) -> Result<String, String> {
        require("directory", &self.directory)?;
        Ok(self.directory)
    }
}

fn translate(text: &str, variables: &mut Variables) -> Result<Settings<Objstore>, String> {
    let header = parse_expanded_settings::<Header>(text, &[], variables).map_err(|e| e.0)?.value;
    match header.r#type.to_ascii_uppercase().as_str() {
        "S3" => translate_as::<s3::S3>(text, variables),
        "GCS" => translate_as::<gcs::Gcs>(text, variables),
        "AZURE" => translate_as::<azure::Azure>(text, variables),
        "FILESYSTEM" => translate_as::<Filesystem>(text, variables),
        _ => Err(format!("type must be S3, GCS, AZURE or FILESYSTEM, got {:?}", header.r#type)),
    }
}

fn translate_as<P: Provider>(
    text: &str,
    variables: &mut Variables,
) -> Result<Settings<Objstore>, String> {
    let file = parse_expanded_settings::<File<P>>(text, &[], variables).map_err(|e| e.0)?.value;
    let mut translation = Translation::default();
    let root = file.config.translate(&mut translation)?;
    let url = match file.prefix.trim_matches('/') {
        "" => root,
        prefix => format!("{}/{prefix}", root.trim_end_matches('/')),
    };
    let Translation { connection, storage_class, warnings } = translation;
    Ok(Settings { value: Objstore { url, storage_class, connection }, warnings })
}

/// The settings that have been translated so far.
#[derive(Default)]
struct Translation {
    connection: Connection,
    storage_class: String,
    warnings: Vec<String>,
}

impl Translation {
    /// Sets a provider option, unless `value` is empty.
    fn set(&mut self, option: &'static str, value: &str) {
        if !value.is_empty() {
            self.connection.options.insert(option, value.to_owned());
        }
    }

    /// Ignores tuning fields, each given by its name, its value and its default in Thanos.
    fn ignore(&mut self, fields: &[(&str, &str, &str)]) {
        for (field, value, default) in fields {
            if !["", "0", "0s", *default].contains(value) {
                self.warnings.push(format!(
                    "config.{field} is ignored, because it tunes only the client of Thanos; see \
                     the settings in bucket.client"
                ));
            }
        }
    }
}

fn require(field: &str, value: &str) -> Result<(), String> {
    if value.is_empty() { Err(format!("config.{field} must be set")) } else { Ok(()) }
}

/// Fails unless `name` is the name of a bucket, as opposed to a URL or a path.
fn require_name(field: &str, name: &str) -> Result<(), String> {
    require(field, name)?;
    match name.contains(['/', ':', ' ']) {
        true => {
            Err(format!("config.{field} must be a name without a scheme; put a path in prefix"))
        }
        false => Ok(()),
    }
}

/// Fails if a field `is_set` to a value that Varve cannot honor.
fn reject(field: &str, is_set: bool, reason: &str) -> Result<(), String> {
    if is_set { Err(format!("config.{field} is not supported: {reason}")) } else { Ok(()) }
}

/// Fails unless `endpoint` is a host with an optional port.
fn require_host(endpoint: &str) -> Result<(), String> {
    require("endpoint", endpoint)?;
    match endpoint.contains(['/', '@', ' ']) {
        true => Err("config.endpoint must be HOST or HOST:PORT, without a scheme".to_owned()),
        false => Ok(()),
    }
}
