//! The Prometheus web configuration file, which holds TLS settings and basic auth passwords.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use bcrypt::HashParts;
use serde::{Deserialize, Serialize};
use varve_runtime::Files;
use varve_runtime::config::parse;
use varve_tls::{Acceptor, ListenerTls};

/// The costs that bcrypt supports.
const BCRYPT_COSTS: RangeInclusive<u32> = 4..=31;

/// The contents of a web configuration file, compatible with Prometheus' `--web.config.file`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct WebConfig {
    /// TLS settings for the listener. Paths are relative to the web configuration file.
    pub tls_server_config: ListenerTls,
    /// HTTP protocol settings.
    pub http_server_config: HttpConfig,
    /// bcrypt password hashes by user name.
    pub basic_auth_users: BTreeMap<String, String>,
}

/// HTTP protocol settings of the listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HttpConfig {
    /// Whether clients may negotiate HTTP/2 over TLS.
    pub http2: bool,
}

impl Default for HttpConfig {
    fn default() -> Self {
        Self { http2: true }
    }
}

impl WebConfig {
    /// Reads and parses the file at `path`.
    ///
    /// # Errors
    /// Fails, naming the file, if it is unreadable or invalid, or if a password is not a bcrypt
    /// hash. The message does not contain the password.
    pub fn read(files: &mut Files, path: &Path) -> Result<Self, String> {
        Self::parse(&files.read_text(path)?, path)
    }

    /// Parses `text`, which is the content of the file at `path`.
    pub(crate) fn parse(text: &str, path: &Path) -> Result<Self, String> {
        let invalid =
            |cause: String| format!("invalid web configuration file {}: {cause}", path.display());
        let config: Self = parse(text).map_err(|e| invalid(e.to_string()))?;
        if let Some((user, _)) = config.basic_auth_users.iter().find(|(_, hash)| !is_bcrypt(hash)) {
            return Err(invalid(format!(
                "the password of user {user:?} in basic_auth_users is not a bcrypt hash; create \
                 one with `htpasswd -nB`"
            )));
        }
        Ok(config)
    }

    /// Returns a TLS acceptor for the file's settings, or `None` if they do not enable TLS.
    /// Enabling or disabling TLS later requires a restart.
    ///
    /// # Errors
    /// Fails if the file is invalid or the certificates cannot be loaded.
    pub fn acceptor(path: &Path) -> Result<Option<Acceptor>, String> {
        let first = Self::read(&mut Files::default(), path)?;
        if !first.tls_server_config.is_enabled() {
            return Ok(None);
        }
        let protocols: &[&str] = match first.http_server_config.http2 {
            true => &["h2", "http/1.1"],
            false => &["http/1.1"],
        };
        let (dir, path) = (path.parent().unwrap_or(Path::new("")), path.to_owned());
        let read = move |files: &mut Files| Ok(Self::read(files, &path)?.tls_server_config);
        Acceptor::new(dir, protocols, read).map(Some)
    }
}

pub(crate) fn is_bcrypt(hash: &str) -> bool {
    hash.parse::<HashParts>().is_ok_and(|parts| BCRYPT_COSTS.contains(&parts.get_cost()))
}
