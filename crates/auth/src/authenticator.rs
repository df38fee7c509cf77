//! Maps the credentials of a request to an [`Identity`].

use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;
use prometheus::{IntCounterVec, Registry};
use tokio::sync::watch;
use varve_model::{Error, ErrorKind, TenantId};
use varve_runtime::{Files, watch_files};

use crate::credentials::{Claim, Credentials, Mistake, request_counter};
use crate::denials::{Denials, DeniedWrites};
use crate::jwt::{Claims, is_jwt};
use crate::keys::JwksCache;
use crate::owners::Owners;
use crate::passwords::PasswordVerifier;
use crate::settings::{Settings, User};
use crate::{Config, Identity, Section};

/// Header in which Grafana forwards the ID token of the signed-in user.
const ID_TOKEN: &str = "x-id-token";

/// The authenticator of requests. It reloads its user and token files when they change.
pub struct Authenticator {
    database: watch::Receiver<Arc<UserDatabase>>,
    passwords: PasswordVerifier,
    jwks: JwksCache,
    requests: IntCounterVec,
    denials: Denials,
    owners: Arc<Owners>,
}

/// A snapshot of the users and credentials from the configuration and its files.
#[derive(Clone, Default)]
struct UserDatabase {
    settings: Settings,
    credentials: Credentials,
    /// Whether `auth` lists users. If not, every user with a password has the default rights.
    lists_users: bool,
    /// Whether the process has ever had a user. No change of a file disables authentication.
    is_enabled: bool,
    mistakes: Vec<Mistake>,
}

impl UserDatabase {
    /// Returns the database that replaces this one.
    fn reread(
        &self,
        files: &mut Files,
        (web, section): (Option<&Path>, &Section),
        requests: &IntCounterVec,
    ) -> Self {
        let mut errors = Vec::new();
        let settings = self.settings.reread(files, (web, section), &mut errors);
        let lists_users = section.file.is_some() || !settings.users.is_empty();
        let has_users = lists_users || !settings.hashes.is_empty();
        let mut mistakes = Vec::from_iter(errors.into_iter().map(Mistake::Settings));
        if self.is_enabled && !has_users {
            let text = "the web configuration has no users anymore; authentication stays enabled until \
                        the process restarts";
            mistakes.push(Mistake::Credential(text.to_owned()));
        }
        let credentials = Credentials::read(files, &settings, requests, &mut mistakes);
        credentials.remove_counters(&self.credentials, requests);
        mistakes.dedup();
        Self {
            settings,
            credentials,
            lists_users,
            is_enabled: self.is_enabled || has_users,
            mistakes,
        }
    }

    fn record_owners(&self, owners: &Owners) {
        let identities = self.settings.users.iter().flat_map(|user| &user.identity);
        let tenants = identities.map(|at| (at.name.as_str(), at.tenant_names())).collect();
        owners.record(self.credentials.claims(), &tenants);
    }

    /// Returns whether `name` signs in with a password or a token, even if its file is empty.
    fn is_local_user(&self, name: &str) -> bool {
        let has_file = |User { key, .. }: &User| {
            key.name == name && (key.token_file.is_some() || key.password_hash_file.is_some())
        };
        self.settings.hashes.contains_key(name) || self.settings.users.iter().any(has_file)
    }

    /// Returns the identity for a valid JWT. Names that have a local password or token are
    /// rejected, because users of the issuer may be able to choose their own names.
    fn jwt_identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        if self.is_local_user(name) {
            let text = format!("user {name} must authenticate with a password or token, not a JWT");
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        check_not_suspended(self.settings.is_jwt_suspended)?;
        self.identity(name, groups)
    }

    /// Returns the identity of an authenticated user from the first entry that matches the name or
    /// one of the groups.
    fn identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        let is_match = |user: &&User| match user.key.group.as_str() {
            "" => user.key.name == name,
            group => groups.iter().any(|member_of| member_of == group),
        };
        match self.settings.users.iter().find(is_match) {
            Some(user) if user.key.name.is_empty() => {
                Ok(Arc::new(permissions(user)?.with_name(name)))
            }
            Some(user) => permissions(user),
            None if !self.lists_users => Ok(Arc::new(Identity::with_default_rights(name))),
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

/// Returns `Unavailable` for a suspended credential, because Prometheus drops the samples of a denied
/// request.
fn check_not_suspended(is_suspended: bool) -> Result<(), Error> {
    let text = "failed to confirm the credentials: auth.file or server.web_config_file is empty, \
                missing or invalid; an administrator must fix the file";
    if is_suspended { Err(Error::new(ErrorKind::Unavailable, text)) } else { Ok(()) }
}

fn permissions(user: &User) -> Result<Arc<Identity>, Error> {
    check_not_suspended(user.is_suspended)?;
    let text = "the user is not authorized: the matching entry in auth.file is invalid";
    user.identity.clone().ok_or_else(|| Error::new(ErrorKind::Forbidden, text))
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
    /// Fails if the settings are invalid or their files cannot be read. A defect of a credential file
    /// is only one of the [`mistakes`](Self::mistakes).
    pub fn new(web: Option<PathBuf>, section: Section) -> Result<Option<Self>, String> {
        if web.is_none() && section.file.is_none() && section.inline == Config::default() {
            return Ok(None);
        }
        let (requests, denials) = request_counter()
            .and_then(|requests| Ok((requests, Denials::new()?)))
            .map_err(|e| e.to_string())?;
        let owners = Arc::new(Owners::default());
        let (counter, recorded, last) = (requests.clone(), Arc::clone(&owners), Mutex::new(None));
        let read = move |files: &mut Files| {
            let mut last = last.lock();
            let is_reload = last.is_some();
            let last: &mut UserDatabase = last.get_or_insert_default();
            *last = last.reread(files, (web.as_deref(), &section), &counter);
            for mistake in &last.mistakes {
                match mistake {
                    Mistake::Settings(error) if !is_reload => return Err(error.clone()),
                    _ if is_reload => tracing::warn!("auth: {}", mistake.text()),
                    _ => {}
                }
            }
            last.record_owners(&recorded);
            Ok(last.clone())
        };
        let database = watch_files("users", read)?;
        let (passwords, jwks) = Default::default();
        Ok(Some(Self { database, passwords, jwks, requests, denials, owners }))
    }

    /// Returns the current defects of the users and their files.
    pub fn mistakes(&self) -> Vec<Mistake> {
        self.database.borrow().mistakes.clone()
    }

    /// Adds `stored`, which is empty or an earlier result of this function, to the list of the users to
    /// whom credentials belong or have belonged. Returns the whole list, which contains no credential.
    pub fn merge_credential_owners(&self, stored: &[u8]) -> Vec<u8> {
        let database = Arc::clone(&self.database.borrow());
        self.owners.add(stored);
        database.record_owners(&self.owners);
        self.owners.to_json()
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
    ///
    /// A user is not reported if all of its tenants have a deletion, because operators remove such users.
    pub fn record_unauthenticated_write(
        &self,
        headers: &HeaderMap,
        has_deletion: impl Fn(&TenantId) -> bool,
    ) {
        let claim = match Authorization::parse(headers) {
            Ok(Authorization::Basic { user, .. }) => Some(Claim::UserName(user)),
            Ok(Authorization::Bearer(token)) => Some(Claim::of_token(token)),
            Err(_) => None,
        };
        let tenants = claim.as_ref().map(|claim| self.owners.tenants_of(claim)).unwrap_or_default();
        let is_deleted = |name: &String| TenantId::new(name).is_ok_and(|id| has_deletion(&id));
        let user = claim.and_then(|claim| self.owners.user_of(&claim));
        let user = user.filter(|_| tenants.is_empty() || !tenants.iter().all(is_deleted));
        self.denials.record(user.as_deref(), false);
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
        self.database.borrow().is_enabled
    }

    /// Returns whether any user has a basic auth password.
    pub fn has_passwords(&self) -> bool {
        !self.database.borrow().credentials.passwords.is_empty()
    }

    /// Returns whether a user without access to all tenants has access to `tenant`.
    pub fn lists_tenant(&self, tenant: &TenantId) -> bool {
        let database = self.database.borrow();
        let mut identities = database.settings.users.iter().flat_map(|user| &user.identity);
        identities.any(|identity| identity.lists_tenant(tenant))
    }

    /// Authenticates a request by its headers.
    ///
    /// # Errors
    /// Returns `Unauthenticated` for missing or invalid credentials, `Forbidden` if no user entry
    /// matches, and `Unavailable` if the JWT issuer's keys cannot be fetched or if an invalid file no
    /// longer contains the user.
    pub async fn identify(&self, headers: &HeaderMap) -> Result<Arc<Identity>, Error> {
        let database = Arc::clone(&self.database.borrow());
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let (Some(jwt), Some(token)) = (&database.settings.jwt, text(ID_TOKEN)) {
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
                check_not_suspended(database.settings.suspended_passwords.contains(&user))?;
                database.identity(&user, &[])
            }
            Authorization::Bearer(token) => {
                if let Some((user, credential)) =
                    database.credentials.tokens.get(&Claim::of_token(token))
                {
                    credential.requests.inc();
                    return permissions(&database.settings.users[*user]);
                }
                match &database.settings.jwt {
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
