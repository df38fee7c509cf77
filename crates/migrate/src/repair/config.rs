//! The `remote_write` section of a Prometheus configuration file.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{ClientBuilder, NoProxy, Proxy};
use serde::Deserialize;
use serde::de::IgnoredAny;
use varve_relabel::Rule;
use varve_runtime::{Files, config};
use varve_tls::{ClientTls, redirect_policy};

#[derive(Default, Deserialize)]
#[serde(default)]
struct File {
    remote_write: Vec<RemoteWrite>,
}

/// One entry of `remote_write`. The other keys do not affect a repair.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct RemoteWrite {
    pub(super) url: String,
    pub(super) name: String,
    pub(super) write_relabel_configs: Vec<Rule>,
    pub(super) send_native_histograms: bool,
    headers: BTreeMap<String, String>,
    basic_auth: Option<BasicAuth>,
    authorization: Option<Authorization>,
    bearer_token: String,
    bearer_token_file: Option<PathBuf>,
    tls_config: Tls,
    proxy_url: Option<String>,
    no_proxy: String,
    oauth2: Option<IgnoredAny>,
    sigv4: Option<IgnoredAny>,
    azuread: Option<IgnoredAny>,
    google_iam: Option<IgnoredAny>,
    http_headers: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct BasicAuth {
    username: String,
    username_file: Option<PathBuf>,
    password: String,
    password_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Authorization {
    #[serde(rename = "type")]
    kind: Option<String>,
    credentials: String,
    credentials_file: Option<PathBuf>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Tls {
    ca_file: Option<PathBuf>,
    cert_file: Option<PathBuf>,
    key_file: Option<PathBuf>,
    insecure_skip_verify: bool,
    ca: Option<IgnoredAny>,
    cert: Option<IgnoredAny>,
    server_name: Option<IgnoredAny>,
}

/// Returns the `remote_write` entries of a file.
pub(super) fn read(path: &Path) -> Result<Vec<RemoteWrite>, String> {
    let file = config::parse::<File>(&Files::default().read_text(path)?);
    Ok(file.map_err(|error| format!("invalid {}: {error}", path.display()))?.remote_write)
}

impl RemoteWrite {
    /// Returns a client with the entry's credentials. Relative paths start at the directory `base`.
    pub(super) fn client(&self, base: &Path) -> Result<ClientBuilder, String> {
        let tls = &self.tls_config;
        let unsupported = [
            ("oauth2", self.oauth2),
            ("sigv4", self.sigv4),
            ("azuread", self.azuread),
            ("google_iam", self.google_iam),
            ("http_headers", self.http_headers),
            ("tls_config.ca", tls.ca),
            ("tls_config.cert", tls.cert),
            ("tls_config.server_name", tls.server_name),
        ];
        if let Some((key, _)) = unsupported.iter().find(|(_, value)| value.is_some()) {
            return Err(format!("{key} is not supported"));
        }
        let [ca, cert, key] = [&tls.ca_file, &tls.cert_file, &tls.key_file]
            .map(|file| file.as_ref().map(|file| base.join(file)));
        let mut builder = ClientTls::read(
            &mut Files::default(),
            ca.as_deref(),
            cert.as_deref().zip(key.as_deref()),
        )?
        .insecure_skip_verify(tls.insecure_skip_verify)
        .http_client();
        if let Some(url) = &self.proxy_url {
            let proxy = Proxy::all(url).map_err(|_| "invalid proxy_url")?;
            builder = builder.proxy(proxy.no_proxy(NoProxy::from_string(&self.no_proxy)));
        }
        let authorization =
            self.authorization(base)?.map(|value| (AUTHORIZATION.to_string(), value));
        let mut headers = HeaderMap::new();
        for (name, value) in self.headers.clone().into_iter().chain(authorization) {
            let header = HeaderName::try_from(&name).ok().zip(HeaderValue::from_str(&value).ok());
            headers.extend([header.ok_or_else(|| format!("invalid header {name}"))?]);
        }
        Ok(builder.redirect(redirect_policy(!headers.is_empty())).default_headers(headers))
    }

    /// Returns the value of the `Authorization` header.
    fn authorization(&self, base: &Path) -> Result<Option<String>, String> {
        let secret = |text: &String, file: &Option<PathBuf>| match file {
            Some(file) => {
                Files::default().read_text(&base.join(file)).map(|text| text.trim().to_owned())
            }
            None => Ok(text.clone()),
        };
        if let Some(BasicAuth { username, username_file, password, password_file }) =
            &self.basic_auth
        {
            let pair = format!(
                "{}:{}",
                secret(username, username_file)?,
                secret(password, password_file)?
            );
            return Ok(Some(format!("Basic {}", STANDARD.encode(pair))));
        }
        let (kind, token) = match &self.authorization {
            Some(auth) => {
                (auth.kind.as_deref(), secret(&auth.credentials, &auth.credentials_file)?)
            }
            None => (None, secret(&self.bearer_token, &self.bearer_token_file)?),
        };
        Ok((!token.is_empty()).then(|| format!("{} {token}", kind.unwrap_or("Bearer"))))
    }
}
