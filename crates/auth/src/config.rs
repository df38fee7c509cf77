//! The `auth` section of the configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Right;

/// Authentication and authorization settings. Authentication is disabled if neither this section
/// nor the web configuration defines a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Section {
    /// Path of a YAML file with the keys `users` and `jwt`. The file is reloaded when it changes
    /// and takes precedence over `inline`.
    #[cfg_attr(feature = "schema", schemars(extend("x-basic" = true)))]
    pub file: Option<PathBuf>,
    /// Users and JWT settings, used if `file` is not set.
    pub inline: Config,
}

/// Users with their permissions, and JWT settings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    /// Users and groups with their permissions. The first entry that matches a user applies. If the
    /// list is empty, every user with a password may read and write all tenants, and no user is an
    /// admin.
    pub users: Vec<UserConfig>,
    /// Settings for accepting JSON Web Tokens (JWT) from an external issuer.
    pub jwt: Option<JwtConfig>,
}

/// The permissions of one user or group.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct UserConfig {
    /// User name. The entry applies to the user with this name in the web configuration's
    /// `basic_auth_users` or in a JWT. If `token_file` is set, the token authenticates as this
    /// user.
    pub name: String,
    /// Group name. The entry applies to every user whose JWT lists this group. Set either `name` or
    /// `group`.
    pub group: String,
    /// Path of a file with one static token per line. The user sends any of them as
    /// `Authorization: Bearer TOKEN`. Blank lines and `#` comments are ignored.
    pub token_file: Option<PathBuf>,
    /// Path of a file with one bcrypt password hash per line. These passwords are valid in addition
    /// to the user's entry in `basic_auth_users`.
    pub password_hash_file: Option<PathBuf>,
    /// Granted permissions: `read`, `write`, `rules` and `admin`. Uploading rules requires
    /// `rules` or `admin`. Deleting data and viewing the
    /// configuration require `admin`. Changing the cluster requires `admin` and access to all
    /// tenants (`*`).
    pub allow: Vec<Right>,
    /// Tenants that the user may access; `*` means all. A user with exactly one tenant does not
    /// need to specify it in requests.
    pub tenants: Vec<String>,
    /// Selector that restricts the series that the user may read, such as `{cluster="eks-01"}`.
    #[serde(deserialize_with = "selector", skip_serializing_if = "String::is_empty")]
    #[cfg_attr(feature = "schema", schemars(extend("default" = "")))]
    pub matchers: String,
    /// Labels set on every series that the user writes, overriding existing values.
    pub labels: BTreeMap<String, String>,
}

/// Rejects an empty value, so that a templating mistake does not remove a restriction.
fn selector<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Option::<String>::deserialize(deserializer)?
        .filter(|text| !text.trim().is_empty())
        .ok_or_else(|| D::Error::custom("expected a selector; remove the key to allow all series"))
}

/// Settings for JSON Web Tokens from an external issuer. Clients send the token as `Authorization:
/// Bearer TOKEN`, or in `X-Id-Token`, where Grafana forwards the signed-in user's ID token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct JwtConfig {
    /// URL of the token issuer, such as `https://login.example.org/realms/main`. Unless `key_file`
    /// is set, its keys are discovered through `/.well-known/openid-configuration`.
    pub issuer: String,
    /// Path of a file with the issuer's public keys (JWKS, RFC 7517).
    pub key_file: Option<PathBuf>,
    /// Required audience (`aud` claim) of tokens.
    pub audience: String,
    /// Name of the claim that contains the user name.
    pub user_claim: String,
    /// Name of the claim that lists the user's groups.
    pub groups_claim: String,
}

impl Default for JwtConfig {
    fn default() -> Self {
        Self {
            issuer: String::new(),
            key_file: None,
            audience: String::new(),
            user_claim: "sub".to_owned(),
            groups_claim: "groups".to_owned(),
        }
    }
}
