//! Fetches and caches the public keys (JWKS) of a JWT issuer.

use std::time::Duration;

use jsonwebtoken::jwk::JwkSet;
use parking_lot::Mutex;
use reqwest::Client;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use varve_model::{Error, ErrorKind, with_causes};

/// Age after which the keys are fetched again, because a key may have been revoked.
const JWKS_MAX_AGE: Duration = Duration::from_secs(3600);
/// Minimum interval between fetches that an unknown key ID triggers.
const JWKS_MIN_FETCH_INTERVAL: Duration = Duration::from_secs(30);
const JWKS_FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The cached keys of one issuer. While one request refreshes them, other requests use the cached
/// keys.
#[derive(Default)]
pub(crate) struct JwksCache(Mutex<CacheState>);

#[derive(Default)]
struct CacheState {
    issuer: String,
    keys: Option<JwkSet>,
    last_fetch: Option<Instant>,
}

impl JwksCache {
    /// Returns the issuer's keys. Fetches them first if they are stale or do not include key `id`.
    ///
    /// # Errors
    /// Returns `Unavailable` if no keys are cached and none could be fetched.
    pub(crate) async fn get(&self, issuer: &str, id: Option<&str>) -> Result<JwkSet, Error> {
        if self.try_start_fetch(issuer, id) {
            match fetch_keys(issuer).await {
                Ok(keys) => self.0.lock().keys = Some(keys),
                Err(error) => {
                    tracing::error!(issuer, error, "failed to fetch the keys of the JWT issuer");
                }
            }
        }
        self.0.lock().keys.clone().ok_or_else(|| {
            let text =
                format!("cannot verify the token: the keys of issuer {issuer} are unavailable");
            Error::new(ErrorKind::Unavailable, text)
        })
    }

    /// Returns whether the caller should fetch the keys. If so, records the attempt, so that
    /// concurrent callers do not also fetch them.
    fn try_start_fetch(&self, issuer: &str, id: Option<&str>) -> bool {
        let mut state = self.0.lock();
        if state.issuer != issuer {
            *state = CacheState { issuer: issuer.to_owned(), ..CacheState::default() };
        }
        let age = state.last_fetch.map_or(Duration::MAX, |last_fetch| last_fetch.elapsed());
        let has_key =
            state.keys.as_ref().is_some_and(|keys| id.is_none_or(|id| keys.find(id).is_some()));
        let should_fetch = age > JWKS_MAX_AGE || (!has_key && age > JWKS_MIN_FETCH_INTERVAL);
        if should_fetch {
            state.last_fetch = Some(Instant::now());
        }
        should_fetch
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
