//! Maps the credentials of a request to an [`Identity`].

use std::path::PathBuf;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use tokio::sync::watch;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::config::parse_settings;
use varve_runtime::{Files, watch_files};

use crate::credentials::{Claim, Credentials, request_counter};
use crate::denials::{Denials, DeniedWrites};
use crate::jwt::{Claims, JwtValidator, is_jwt};
use crate::keys::JwksCache;
use crate::passwords::PasswordVerifier;
use crate::{Config, Identity, Section, WebConfig};

/// Header in which Grafana forwards the ID token of the signed-in user.
const ID_TOKEN: &str = "x-id-token";

/// The authenticator of requests. It reloads its user and token files when they change.
pub struct Authenticator {
    database: watch::Receiver<Arc<UserDatabase>>,
    passwords: PasswordVerifier,
    jwks: JwksCache,
    requests: IntCounterVec,
    denials: Denials,
}

/// A snapshot of the users and credentials from the configuration and its files.
struct UserDatabase {
    credentials: Credentials,
    users: Vec<User>,
    jwt: Option<JwtValidator>,
}

struct User {
    name: String,
    group: String,
    identity: Arc<Identity>,
}

impl UserDatabase {
    fn read(
        files: &mut Files,
        web: Option<&PathBuf>,
        section: &Section,
        requests: &IntCounterVec,
    ) -> Result<Self, String> {
        let web = web.map(|path| WebConfig::read(files, path)).transpose()?.unwrap_or_default();
        let config: Config = match &section.file {
            None => section.inline.clone(),
            Some(path) => {
                let settings = parse_settings(&files.read_text(path)?, &[]);
                settings.map_err(|e| format!("invalid auth file {}: {e}", path.display()))?.value
            }
        };
        let mut users = Vec::new();
        for user in &config.users {
            if user.name.is_empty() == user.group.is_empty() {
                return Err("each entry of `users` must have either a name or a group".to_owned());
            }
            let identity = Arc::new(Identity::new(user)?);
            users.push(User { name: user.name.clone(), group: user.group.clone(), identity });
        }
        if let Some(path) = &section.file
            && users.is_empty()
        {
            // Reject a file without users, because a file is briefly empty while it is rewritten.
            // An empty user list would give every user with a password access to all tenants.
            return Err(format!("{} defines no users", path.display()));
        }
        let jwt = config.jwt.as_ref().map(|jwt| JwtValidator::new(jwt, files)).transpose()?;
        if jwt.is_some() && users.is_empty() {
            return Err(
                "`jwt` requires `users`; otherwise every account that the issuer authenticates \
                 would have access"
                    .to_owned(),
            );
        }
        let credentials = Credentials::read(files, &config.users, web.basic_auth_users, requests)?;
        Ok(Self { credentials, users, jwt })
    }

    fn is_empty(&self) -> bool {
        self.credentials.passwords.is_empty() && self.users.is_empty() && self.jwt.is_none()
    }

    /// Returns the identity for a valid JWT. Names that have a local password or token are
    /// rejected, because users of the issuer may be able to choose their own names.
    fn jwt_identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        if self.credentials.has_user(name) {
            let text = format!("user {name} must authenticate with a password or token, not a JWT");
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        self.identity(name, groups)
    }

    /// Returns the identity of an authenticated user from the first entry that matches the name or
    /// one of the groups.
    fn identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        let is_match = |user: &&User| match user.group.as_str() {
            "" => user.name == name,
            group => groups.iter().any(|member_of| member_of == group),
        };
        match self.users.iter().find(is_match) {
            Some(user) if user.name.is_empty() => Ok(Arc::new(user.identity.with_name(name))),
            Some(user) => Ok(Arc::clone(&user.identity)),
            None if self.users.is_empty() => Ok(Arc::new(Identity::with_default_rights(name))),
            None => {
                let text = format!(
                    "user {name} is not authorized: no entry in auth.file or auth.inline.users \
                     matches"
                );
                Err(Error::new(ErrorKind::Forbidden, text))
            }
        }
    }
}

fn unauthenticated(why: &str) -> Error {
    Error::new(ErrorKind::Unauthenticated, why)
}

impl Authenticator {
    /// Creates an authenticator from the web configuration file and the `auth` section.
    ///
    /// Returns `None` if no file and no inline configuration is set. In that case, no user can be
    /// added while the process runs.
    ///
    /// # Errors
    /// Fails if a file cannot be read or the configuration is invalid.
    pub fn new(web: Option<PathBuf>, section: Section) -> Result<Option<Self>, String> {
        if web.is_none() && section.file.is_none() && section.inline == Config::default() {
            return Ok(None);
        }
        let (requests, denials) = request_counter()
            .and_then(|requests| Ok((requests, Denials::new()?)))
            .map_err(|e| e.to_string())?;
        // The credentials of the last valid files, and whether these files had users.
        let (counter, last) = (requests.clone(), Mutex::new((Credentials::default(), false)));
        let read = move |files: &mut Files| {
            let mut database = UserDatabase::read(files, web.as_ref(), &section, &counter)?;
            let (previous, was_enabled) = &mut *last.lock();
            // A file is briefly empty while it is rewritten, which must not disable authentication.
            if database.is_empty() && *was_enabled {
                return Err(
                    "all users were removed; restart the process to disable authentication"
                        .to_owned(),
                );
            }
            database.credentials.succeed(previous, &counter);
            (*previous, *was_enabled) = (database.credentials.clone(), !database.is_empty());
            Ok(database)
        };
        let database = watch_files("users", read)?;
        let (passwords, jwks) = Default::default();
        Ok(Some(Self { database, passwords, jwks, requests, denials }))
    }

    /// Adds the counters of authenticated requests and of denied writes to `registry`.
    ///
    /// # Errors
    /// Fails if they are already registered.
    pub fn export_metrics(&self, registry: &Registry) -> prometheus::Result<()> {
        registry.register(Box::new(self.requests.clone()))?;
        registry.register(Box::new(self.denials.requests.clone()))
    }

    /// Records a write request that was denied because its credentials in `headers` are invalid.
    pub fn record_unauthenticated_write(&self, headers: &HeaderMap) {
        let claim = match Authorization::parse(headers) {
            Ok(Authorization::Basic { user, .. }) => Some(Claim::UserName(user)),
            Ok(Authorization::Bearer(token)) => Some(Claim::of_token(token)),
            Err(_) => None,
        };
        let database = Arc::clone(&self.database.borrow());
        self.denials
            .record(claim.as_ref().and_then(|claim| database.credentials.known_user(claim)), false);
    }

    /// Records a write request that was denied because the authenticated `user` lacks a permission.
    pub fn record_forbidden_write(&self, user: &Identity) {
        self.denials.record(Some(&user.name), true);
    }

    /// Returns the users whose writes were denied in the last five minutes.
    pub fn denied_writes(&self) -> Vec<DeniedWrites> {
        self.denials.recent()
    }

    /// Returns whether requests must be authenticated. All requests are allowed until the first
    /// user is configured.
    pub fn is_enabled(&self) -> bool {
        !self.database.borrow().is_empty()
    }

    /// Returns whether any user has a basic auth password.
    pub fn has_passwords(&self) -> bool {
        !self.database.borrow().credentials.passwords.is_empty()
    }

    /// Returns whether a user without access to all tenants has access to `tenant`.
    pub fn lists_tenant(&self, tenant: &TenantId) -> bool {
        self.database.borrow().users.iter().any(|user| user.identity.lists_tenant(tenant))
    }

    /// Authenticates a request by its headers.
    ///
    /// # Errors
    /// Returns `Unauthenticated` for missing or invalid credentials, `Forbidden` if no user entry
    /// matches, and `Unavailable` if the JWT issuer's keys cannot be fetched.
    pub async fn identify(&self, headers: &HeaderMap) -> Result<Arc<Identity>, Error> {
        let database = Arc::clone(&self.database.borrow());
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let (Some(jwt), Some(token)) = (&database.jwt, text(ID_TOKEN)) {
            let Claims { name, groups } = jwt.validate(token.trim(), &self.jwks).await?;
            return database.jwt_identity(&name, &groups);
        }
        match Authorization::parse(headers)? {
            Authorization::Basic { user, password } => {
                let verified =
                    self.passwords.verify(&database.credentials.passwords, &user, &password).await;
                verified
                    .ok_or_else(|| unauthenticated("invalid user name or password"))?
                    .requests
                    .inc();
                database.identity(&user, &[])
            }
            Authorization::Bearer(token) => {
                if let Some((user, credential)) =
                    database.credentials.tokens.get(&Claim::of_token(token))
                {
                    credential.requests.inc();
                    return Ok(Arc::clone(&database.users[*user].identity));
                }
                match &database.jwt {
                    Some(jwt) if is_jwt(token) => {
                        let Claims { name, groups } = jwt.validate(token, &self.jwks).await?;
                        database.jwt_identity(&name, &groups)
                    }
                    _ => Err(unauthenticated("invalid bearer token")),
                }
            }
        }
    }
}

/// The content of the `Authorization` header.
enum Authorization<'a> {
    Basic { user: String, password: String },
    Bearer(&'a str),
}

impl<'a> Authorization<'a> {
    fn parse(headers: &'a HeaderMap) -> Result<Self, Error> {
        let header = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let (scheme, credentials) =
            header.and_then(|text| text.split_once(' ')).unwrap_or_default();
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => {
                let decoded = STANDARD.decode(credentials.trim()).ok();
                let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
                let pair = text.as_deref().and_then(|text| text.split_once(':'));
                let (user, password) =
                    pair.ok_or_else(|| unauthenticated("malformed Authorization header"))?;
                Ok(Self::Basic { user: user.to_owned(), password: password.to_owned() })
            }
            "bearer" => Ok(Self::Bearer(credentials.trim())),
            _ => Err(unauthenticated(
                "authentication required: send a password or token in the Authorization header",
            )),
        }
    }
}
