//! Fetches and caches the public keys (JWKS) of a JWT issuer.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::jwk::JwkSet;
use parking_lot::Mutex;
use reqwest::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::Instant;
use varve_model::{Error, ErrorKind, with_causes};

/// Age after which the keys are fetched again, because a key may have been revoked.
const JWKS_MAX_AGE: Duration = Duration::from_secs(3600);
/// Minimum interval between fetches that an unknown key ID triggers.
const JWKS_MIN_FETCH_INTERVAL: Duration = Duration::from_secs(30);
/// Minimum interval between fetches while no keys are known.
const JWKS_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The cached keys of one issuer. A fetch runs in its own task, so that it outlives its request.
#[derive(Default)]
pub(crate) struct JwksCache(Arc<Mutex<CacheState>>);

#[derive(Default)]
struct CacheState {
    issuer: String,
    keys: Option<JwkSet>,
    /// The start of the last fetch, and a channel that closes at its end.
    last_fetch: Option<(Instant, watch::Receiver<()>)>,
}

impl JwksCache {
    /// Returns the issuer's keys. Waits for a fetch if they are stale or do not include key `id`.
    ///
    /// # Errors
    /// Returns `Unavailable` if no keys are cached and none could be fetched.
    pub(crate) async fn get(&self, issuer: &str, id: Option<&str>) -> Result<JwkSet, Error> {
        if let Some(mut fetch) = self.required_fetch(issuer, id) {
            let _closed = fetch.changed().await;
        }
        let state = self.0.lock();
        state.keys.clone().filter(|_| state.issuer == issuer).ok_or_else(|| {
            let text =
                format!("cannot verify the token: the keys of issuer {issuer} are unavailable");
            Error::new(ErrorKind::Unavailable, text)
        })
    }

    /// Returns the fetch that the caller must wait for, and starts it if it is due. While stale keys
    /// are being refreshed, other requests use them.
    fn required_fetch(&self, issuer: &str, id: Option<&str>) -> Option<watch::Receiver<()>> {
        let mut state = self.0.lock();
        if state.issuer != issuer {
            *state = CacheState { issuer: issuer.to_owned(), ..CacheState::default() };
        }
        let max_age = match &state.keys {
            None => JWKS_RETRY_INTERVAL,
            Some(keys) if id.is_some_and(|id| keys.find(id).is_none()) => JWKS_MIN_FETCH_INTERVAL,
            Some(_) => JWKS_MAX_AGE,
        };
        if let Some((started_at, fetch)) = &state.last_fetch
            && (started_at.elapsed() <= max_age || fetch.has_changed().is_ok())
        {
            return (max_age < JWKS_MAX_AGE).then(|| fetch.clone());
        }
        let (running, fetch) = watch::channel(());
        state.last_fetch = Some((Instant::now(), fetch.clone()));
        varve_runtime::spawn(refresh(Arc::clone(&self.0), issuer.to_owned(), running));
        Some(fetch)
    }
}

async fn refresh(state: Arc<Mutex<CacheState>>, issuer: String, _running: watch::Sender<()>) {
    match fetch_keys(&issuer).await {
        Ok(keys) => {
            let mut state = state.lock();
            if state.issuer == issuer {
                state.keys = Some(keys);
            }
        }
        Err(error) => tracing::error!(issuer, error, "failed to fetch the keys of the JWT issuer"),
    }
}

async fn fetch_keys(issuer: &str) -> Result<JwkSet, String> {
    #[derive(Deserialize)]
    struct Discovery {
        issuer: String,
        jwks_uri: String,
    }
    let client =
        varve_tls::http_client().timeout(JWKS_FETCH_TIMEOUT).build().map_err(|e| e.to_string())?;
    let base = issuer.trim_end_matches('/');
    let discovery: Discovery =
        get(&client, &format!("{base}/.well-known/openid-configuration")).await?;
    if discovery.issuer != issuer {
        return Err(format!(
            "the discovery document names a different issuer: {}",
            discovery.issuer
        ));
    }
    get(&client, &discovery.jwks_uri).await
}

async fn get<T: DeserializeOwned>(client: &Client, url: &str) -> Result<T, String> {
    let response = client.get(url).send().await.and_then(reqwest::Response::error_for_status);
    let body = response.map_err(|e| with_causes(&e))?.bytes().await.map_err(|e| e.to_string())?;
    serde_json::from_slice(&body)
        .map_err(|e| format!("failed to parse the response from {url}: {e}"))
}
