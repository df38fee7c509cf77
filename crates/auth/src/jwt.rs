//! Validation of JSON Web Tokens (JWT, RFC 7519).

use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{DecodingKey, Validation, decode, decode_header};
use serde_json::{Map, Value};
use varve_model::{Error, ErrorKind};
use varve_runtime::Files;

use crate::JwtConfig;
use crate::keys::JwksCache;

/// A validator for the tokens of one issuer and audience.
#[derive(Debug)]
pub(crate) struct JwtValidator {
    config: JwtConfig,
    /// Keys from `key_file`, if it is set.
    keys: Option<JwkSet>,
}

/// The user name and groups from a valid token.
pub(crate) struct Claims {
    pub(crate) name: String,
    pub(crate) groups: Vec<String>,
}

/// Returns whether a token has the three dot-separated parts of a JWT.
pub(crate) fn is_jwt(token: &str) -> bool {
    token.split('.').count() == 3
}

impl JwtValidator {
    /// Creates a validator and loads `key_file`, if it is set.
    ///
    /// # Errors
    /// Fails if a required setting is missing or the key file is invalid.
    pub(crate) fn new(config: &JwtConfig, files: &mut Files) -> Result<Self, String> {
        crate::crypto::install_provider();
        if config.audience.is_empty() {
            return Err(
                "jwt.audience must be set; otherwise tokens for any application would be accepted"
                    .to_owned(),
            );
        }
        if config.issuer.is_empty() && config.key_file.is_none() {
            return Err("jwt.issuer or jwt.key_file must be set".to_owned());
        }
        let read = |path: &std::path::PathBuf| {
            let keys = serde_json::from_slice::<JwkSet>(&files.read(path)?);
            keys.map_err(|e| format!("failed to parse JWKS file {}: {e}", path.display()))
        };
        let keys = config.key_file.as_ref().map(read).transpose()?;
        Ok(Self { config: config.clone(), keys })
    }

    /// Verifies the signature and claims of a token and returns its user and groups.
    ///
    /// # Errors
    /// Returns `Unauthenticated` for an invalid token, and `Unavailable` if the issuer's keys
    /// cannot be fetched.
    pub(crate) async fn validate(&self, token: &str, jwks: &JwksCache) -> Result<Claims, Error> {
        let invalid = |why: &dyn std::fmt::Display| {
            Error::new(ErrorKind::Unauthenticated, format!("invalid token: {why}"))
        };
        let JwtConfig { issuer, audience, user_claim, groups_claim, .. } = &self.config;
        let header = decode_header(token).map_err(|e| invalid(&e))?;
        let id = header.kid.as_deref();
        let keys = match &self.keys {
            Some(keys) => keys.clone(),
            None => jwks.get(issuer, id).await?,
        };
        let mut validation = Validation::new(header.alg);
        validation.validate_nbf = true;
        validation.set_audience(&[audience]);
        validation.set_required_spec_claims(&["exp", "aud"]);
        if !issuer.is_empty() {
            validation.set_issuer(&[issuer]);
            validation.set_required_spec_claims(&["exp", "aud", "iss"]);
        }
        let mut error = invalid(&"signed with an unknown key");
        let has_key_id =
            |key: &&jsonwebtoken::jwk::Jwk| id.is_none() || key.common.key_id.as_deref() == id;
        for key in keys.keys.iter().filter(has_key_id) {
            let Ok(key) = DecodingKey::from_jwk(key) else { continue };
            match decode::<Map<String, Value>>(token, &key, &validation) {
                Ok(data) => {
                    let name = data.claims.get(user_claim).and_then(Value::as_str);
                    let name =
                        name.ok_or_else(|| invalid(&format!("missing claim {user_claim}")))?;
                    let groups = data.claims.get(groups_claim).and_then(Value::as_array);
                    let groups = groups.into_iter().flatten().filter_map(Value::as_str);
                    let groups = groups.map(str::to_owned).collect();
                    return Ok(Claims { name: name.to_owned(), groups });
                }
                Err(e) => error = invalid(&e),
            }
        }
        Err(error)
    }
}
