//! Authentication and authorization of HTTP requests: basic auth, static tokens and JWT.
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
mod identity;
mod jwt;
mod keys;
mod passwords;
#[cfg(test)]
mod tests;
mod web;

pub use authenticator::Authenticator;
pub use config::{Config, JwtConfig, Section, UserConfig};
pub use denials::DeniedWrites;
pub use identity::{Identity, Right};
pub use web::WebConfig;
