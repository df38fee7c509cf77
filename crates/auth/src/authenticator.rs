//! Maps the credentials of a request to an [`Identity`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use ring::digest::{SHA256, digest};
use tokio::sync::watch;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::config::parse_settings;
use varve_runtime::{Files, watch_files};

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
}

/// A snapshot of the users and credentials from the configuration and its files.
struct UserDatabase {
    /// bcrypt password hashes by user name.
    passwords: BTreeMap<String, String>,
    users: Vec<User>,
    /// Indexes into `users` by token digest. Looking up a digest does not leak the token through
    /// timing.
    tokens: BTreeMap<Vec<u8>, usize>,
    jwt: Option<JwtValidator>,
}

struct User {
    name: String,
    group: String,
    identity: Arc<Identity>,
}

impl UserDatabase {
    fn read(files: &mut Files, web: Option<&PathBuf>, section: &Section) -> Result<Self, String> {
        let web = web.map(|path| WebConfig::read(files, path)).transpose()?.unwrap_or_default();
        let config: Config = match &section.file {
            None => section.inline.clone(),
            Some(path) => {
                let settings = parse_settings(&files.read_text(path)?, &[]);
                settings.map_err(|e| format!("invalid auth file {}: {e}", path.display()))?.value
            }
        };
        let (mut users, mut tokens) = (Vec::new(), BTreeMap::new());
        for user in &config.users {
            if user.name.is_empty() == user.group.is_empty() {
                return Err("each entry of `users` must have either a name or a group".to_owned());
            }
            if let Some(path) = &user.token_file {
                let token = files.read_text(path)?;
                let token = token.trim();
                let path = path.display();
                if user.name.is_empty() {
                    return Err(format!("the entry of `users` with token_file {path} has no name"));
                }
                if token.len() < 16 {
                    return Err(format!(
                        "invalid token_file {path}: the token must have at least 16 characters"
                    ));
                }
                tokens.insert(digest(&SHA256, token.as_bytes()).as_ref().to_vec(), users.len());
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
        Ok(Self { passwords: web.basic_auth_users, users, tokens, jwt })
    }

    fn is_empty(&self) -> bool {
        self.passwords.is_empty() && self.users.is_empty() && self.jwt.is_none()
    }

    /// Returns the identity for a valid JWT. Names that have a local password or token are
    /// rejected, because users of the issuer may be able to choose their own names.
    fn jwt_identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        let has_token = self.tokens.values().any(|user| self.users[*user].name == name);
        if has_token || self.passwords.contains_key(name) {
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
        let was_enabled = AtomicBool::new(false);
        let read = move |files: &mut Files| {
            let database = UserDatabase::read(files, web.as_ref(), &section)?;
            // A file is briefly empty while it is rewritten, which must not disable authentication.
            if database.is_empty() && was_enabled.load(Ordering::Relaxed) {
                return Err("all users were removed; restart the process to disable \
                     authentication"
                    .to_owned());
            }
            was_enabled.fetch_or(!database.is_empty(), Ordering::Relaxed);
            Ok(database)
        };
        let database = watch_files("users", read)?;
        Ok(Some(Self {
            database,
            passwords: PasswordVerifier::default(),
            jwks: JwksCache::default(),
        }))
    }

    /// Returns whether requests must be authenticated. All requests are allowed until the first
    /// user is configured.
    pub fn is_enabled(&self) -> bool {
        !self.database.borrow().is_empty()
    }

    /// Returns whether any user has a basic auth password.
    pub fn has_passwords(&self) -> bool {
        !self.database.borrow().passwords.is_empty()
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
        let header = text(AUTHORIZATION.as_str()).unwrap_or_default();
        let (scheme, credentials) = header.split_once(' ').unwrap_or_default();
        let credentials = credentials.trim();
        match scheme.to_ascii_lowercase().as_str() {
            "basic" => {
                let decoded = STANDARD.decode(credentials).ok();
                let text = decoded.and_then(|bytes| String::from_utf8(bytes).ok());
                let pair = text.as_deref().and_then(|text| text.split_once(':'));
                let (user, password) =
                    pair.ok_or_else(|| unauthenticated("malformed Authorization header"))?;
                if !self.passwords.verify(&database.passwords, user, password).await {
                    return Err(unauthenticated("invalid user name or password"));
                }
                database.identity(user, &[])
            }
            "bearer" => {
                let digest = digest(&SHA256, credentials.as_bytes());
                if let Some(user) = database.tokens.get(digest.as_ref()) {
                    return Ok(Arc::clone(&database.users[*user].identity));
                }
                match &database.jwt {
                    Some(jwt) if is_jwt(credentials) => {
                        let Claims { name, groups } = jwt.validate(credentials, &self.jwks).await?;
                        database.jwt_identity(&name, &groups)
                    }
                    _ => Err(unauthenticated("invalid bearer token")),
                }
            }
            _ => Err(unauthenticated(
                "authentication required: send a password or token in the Authorization header",
            )),
        }
    }
}
