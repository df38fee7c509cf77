//! The HTTP client of remote stores.
//!
//! The default client of `object_store` reads the system's CA certificates only once and rejects
//! self-signed server certificates. This client supports the same options, but uses `varve-tls`.

use std::fmt::Display;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, NoProxy, Proxy};
use varve_model::with_causes;
use varve_runtime::{Files, random_bytes};
use varve_tls::ClientTls;

/// Creates the HTTP clients of a store and its credential providers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Connector {
    /// A file of certificates that are trusted in addition to the system's.
    pub(crate) ca_file: Option<PathBuf>,
    /// The files of the client certificate and its key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let error = |e: String| object_store::Error::Generic { store: "HTTP", source: e.into() };
        client(&Options(options), self).map(HttpClient::new).map_err(error)
    }
}

fn client(options: &Options<'_>, files: &Connector) -> Result<Client, String> {
    let proxy_url = options.text(Key::ProxyUrl);
    let tls = match options.text(Key::ProxyCaCertificate).filter(|_| proxy_url.is_some()) {
        Some(_) if *files != Connector::default() => {
            let cause = "it cannot be combined with the tls_config of an objstore file";
            return Err(invalid(Key::ProxyCaCertificate, &cause));
        }
        Some(pem) => ClientTls::trusting(&pem, Key::ProxyCaCertificate.as_ref())?,
        None => {
            let identity = files.identity.as_ref().map(|(c, key)| (c.as_path(), key.as_path()));
            ClientTls::read(&mut Files::default(), files.ca_file.as_deref(), identity)?
        }
    };
    let tls = tls
        .trust_system(!options.flag(Key::NoSystemCertificates)?)
        .insecure_skip_verify(options.flag(Key::AllowInvalidCertificates)?);
    let mut builder = match (options.flag(Key::Http2Only)?, options.flag(Key::Http1Only)?) {
        (true, _) => tls.http_client_offering(&["h2"]).http2_prior_knowledge(),
        (false, true) => tls.http_client_offering(&["http/1.1"]).http1_only(),
        (false, false) => tls.http_client(),
    };
    if let Some(url) = proxy_url {
        let proxy = Proxy::all(url).map_err(|e| invalid(Key::ProxyUrl, &e.without_url()))?;
        let excludes = options.text(Key::ProxyExcludes);
        builder = builder.proxy(proxy.no_proxy(excludes.as_deref().and_then(NoProxy::from_string)));
    }
    if let Some(timeout) = options.duration(Key::Timeout)? {
        builder = builder.timeout(timeout);
    }
    if let Some(timeout) = options.duration(Key::ConnectTimeout)? {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(timeout) = options.duration(Key::ReadTimeout)? {
        builder = builder.read_timeout(timeout);
    }
    if let Some(timeout) = options.duration(Key::PoolIdleTimeout)? {
        builder = builder.pool_idle_timeout(timeout);
    }
    if let Some(timeout) = options.duration(Key::Http2KeepAliveTimeout)? {
        builder = builder.http2_keep_alive_timeout(timeout);
    }
    if let Some(max) = options.parsed(Key::PoolMaxIdlePerHost)? {
        builder = builder.pool_max_idle_per_host(max);
    }
    if options.flag(Key::RandomizeAddresses)? {
        builder = builder.dns_resolver(Arc::new(RandomOrderResolver));
    }
    let user_agent = options.text(Key::UserAgent);
    // Objects must arrive as they are stored, whichever features of reqwest are enabled.
    builder
        .no_gzip()
        .no_brotli()
        .no_zstd()
        .no_deflate()
        .user_agent(user_agent.as_deref().unwrap_or(concat!("varve/", env!("CARGO_PKG_VERSION"))))
        .http2_keep_alive_interval(options.duration(Key::Http2KeepAliveInterval)?)
        .http2_keep_alive_while_idle(options.flag(Key::Http2KeepAliveWhileIdle)?)
        .http2_max_frame_size(options.parsed::<u32>(Key::Http2MaxFrameSize)?)
        .https_only(!options.flag(Key::AllowHttp)?)
        .build()
        .map_err(|e| with_causes(&e))
}

/// Client options, which `object_store` exposes only as text.
struct Options<'a>(&'a ClientOptions);

impl Options<'_> {
    fn text(&self, key: Key) -> Option<String> {
        self.0.get_config_value(&key)
    }

    fn parsed<T: FromStr<Err: Display>>(&self, key: Key) -> Result<Option<T>, String> {
        self.text(key).map(|text| text.parse().map_err(|e| invalid(key, &e))).transpose()
    }

    fn duration(&self, key: Key) -> Result<Option<Duration>, String> {
        Ok(self.parsed::<humantime::Duration>(key)?.map(Duration::from))
    }

    fn flag(&self, key: Key) -> Result<bool, String> {
        match self.text(key).map(|text| text.to_ascii_lowercase()).as_deref() {
            Some("true" | "1" | "on" | "yes" | "y") => Ok(true),
            Some("false" | "0" | "off" | "no" | "n") | None => Ok(false),
            Some(_) => Err(invalid(key, &"expected true or false")),
        }
    }
}

fn invalid(key: Key, cause: &dyn Display) -> String {
    format!("invalid option {}: {cause}", key.as_ref())
}

/// A resolver that spreads connections over all addresses of a store.
struct RandomOrderResolver;

impl Resolve for RandomOrderResolver {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let mut addresses: Vec<SocketAddr> = found.collect();
            addresses.sort_by_cached_key(|_| random_bytes::<4>());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}
