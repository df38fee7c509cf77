//! Authentication and authorization of HTTP requests: basic auth, static tokens and JWT.
//! [`AccessPolicy`] decides for every listener whether a client needs credentials.
//!
//! ```text
//! headers ─▶ Authenticator ─ basic  ─▶ PasswordVerifier          hashes from the web configuration
//!                          ─ bearer ─▶ token digests             from token files
//!                          ─ JWT    ─▶ JwtValidator ─ JwksCache  keys from the issuer or a file
//!                   name, groups ─▶ matching user entry ─▶ Identity
//! ```

mod authenticator;
mod config;
mod credentials;
mod crypto;
mod denials;
#[cfg(test)]
mod file_tests;
mod identity;
mod jwt;
mod keys;
mod owners;
mod passwords;
mod policy;
mod settings;
#[cfg(test)]
mod tests;
mod web;
mod words;

pub use authenticator::Authenticator;
pub use config::{Config, JwtConfig, Section, UserConfig};
pub use credentials::Mistake;
pub use denials::DeniedWrites;
pub use identity::{Identity, Right};
pub use policy::AccessPolicy;
pub use web::WebConfig;
