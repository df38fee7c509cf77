//! Finds out who calls.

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
use varve_model::{Error, ErrorKind};
use varve_runtime::config::parse;
use varve_runtime::{Files, follow_files};

use crate::jwt::{Claims, Jwt, is_jwt};
use crate::keys::Keys;
use crate::passwords::Passwords;
use crate::{Config, Identity, Section, WebConfig};

/// Where Grafana passes on the token of who looks.
const ID_TOKEN: &str = "x-id-token";

/// Finds out who calls, by what the files say by then.
pub struct Authenticator {
    known: watch::Receiver<Arc<Known>>,
    passwords: Passwords,
    issuers: Keys,
}

/// All that files and configuration say.
struct Known {
    /// Passwords by user.
    passwords: BTreeMap<String, String>,
    users: Vec<User>,
    /// Users by the digest of their token, so that time tells nothing of it.
    tokens: BTreeMap<Vec<u8>, usize>,
    jwt: Option<Jwt>,
}

struct User {
    name: String,
    group: String,
    identity: Arc<Identity>,
}

impl Known {
    fn read(files: &mut Files, web: Option<&PathBuf>, section: &Section) -> Result<Self, String> {
        let web = web.map(|path| WebConfig::read(files, path)).transpose()?.unwrap_or_default();
        let config: Config = match &section.file {
            None => section.inline.clone(),
            Some(path) => {
                parse(&files.read_text(path)?).map_err(|e| format!("{}: {e}", path.display()))?
            }
        };
        let (mut users, mut tokens) = (Vec::new(), BTreeMap::new());
        for user in &config.users {
            if user.name.is_empty() == user.group.is_empty() {
                return Err("each of auth.users has either a name or a group".to_owned());
            }
            if let Some(path) = &user.token_file {
                let token = files.read_text(path)?;
                let token = token.trim();
                if token.len() < 16 || user.name.is_empty() {
                    let path = path.display();
                    return Err(format!("{path}: a token has 16 characters, and one user"));
                }
                tokens.insert(digest(&SHA256, token.as_bytes()).as_ref().to_vec(), users.len());
            }
            let identity = Arc::new(Identity::new(user)?);
            users.push(User { name: user.name.clone(), group: user.group.clone(), identity });
        }
        if let Some(path) = &section.file
            && users.is_empty()
        {
            // A file that is being written is empty for a moment, in which everybody with a
            // password would have all tenants.
            return Err(format!("{} names no users", path.display()));
        }
        let jwt = config.jwt.as_ref().map(|jwt| Jwt::new(jwt, files)).transpose()?;
        if jwt.is_some() && users.is_empty() {
            return Err("auth.jwt needs auth.users: an issuer knows people who are to see nothing"
                .to_owned());
        }
        Ok(Self { passwords: web.basic_auth_users, users, tokens, jwt })
    }

    fn is_empty(&self) -> bool {
        self.passwords.is_empty() && self.users.is_empty() && self.jwt.is_none()
    }

    /// What the bearer of a JWT may do. An issuer does not speak for those who have a password
    /// or a token here: its people may choose their names.
    fn of_jwt(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        let has_token = self.tokens.values().any(|user| self.users[*user].name == name);
        if has_token || self.passwords.contains_key(name) {
            let text = format!("{name} is known by a password or a token, not by a JWT");
            return Err(Error::new(ErrorKind::Forbidden, text));
        }
        self.identity(name, groups)
    }

    /// What somebody may do whose name is proven.
    fn identity(&self, name: &str, groups: &[String]) -> Result<Arc<Identity>, Error> {
        let fits = |user: &&User| match user.group.as_str() {
            "" => user.name == name,
            group => groups.iter().any(|of| of == group),
        };
        match self.users.iter().find(fits) {
            Some(user) if user.name.is_empty() => Ok(Arc::new(user.identity.called(name))),
            Some(user) => Ok(Arc::clone(&user.identity)),
            None if self.users.is_empty() => Ok(Arc::new(Identity::of_password(name))),
            None => {
                let text = format!("nothing is allowed to {name} (auth.users)");
                Err(Error::new(ErrorKind::Forbidden, text))
            }
        }
    }
}

fn unknown(why: &str) -> Error {
    Error::new(ErrorKind::Unauthenticated, why)
}

impl Authenticator {
    /// By the web configuration's users and a section; `None` when there are no files that may
    /// come to name somebody, and the section does not.
    ///
    /// # Errors
    /// When a file cannot be read; names it.
    pub fn new(web: Option<PathBuf>, section: Section) -> Result<Option<Self>, String> {
        if web.is_none() && section.file.is_none() && section.inline == Config::default() {
            return Ok(None);
        }
        let has_asked = AtomicBool::new(false);
        let read = move |files: &mut Files| {
            let known = Known::read(files, web.as_ref(), &section)?;
            // A file that is being written is empty for a moment.
            if known.is_empty() && has_asked.load(Ordering::Relaxed) {
                return Err("nobody is named any more: start again to let everybody in".to_owned());
            }
            has_asked.fetch_or(!known.is_empty(), Ordering::Relaxed);
            Ok(known)
        };
        let known = follow_files("users", read)?;
        Ok(Some(Self { known, passwords: Passwords::default(), issuers: Keys::default() }))
    }

    /// Whether callers have to say who they are: everybody may do everything until somebody
    /// is named.
    pub fn asks(&self) -> bool {
        !self.known.borrow().is_empty()
    }

    /// Whether somebody may be known by a password.
    pub fn takes_passwords(&self) -> bool {
        !self.known.borrow().passwords.is_empty()
    }

    /// Who sends a request with these headers.
    ///
    /// # Errors
    /// `Unauthenticated` when that is not proven, `Forbidden` when nothing is said of them,
    /// `Unavailable` when the issuer of a token does not answer.
    pub async fn identify(&self, headers: &HeaderMap) -> Result<Arc<Identity>, Error> {
        let known = Arc::clone(&self.known.borrow());
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        if let (Some(jwt), Some(token)) = (&known.jwt, text(ID_TOKEN)) {
            let Claims { name, groups } = jwt.check(token.trim(), &self.issuers).await?;
            return known.of_jwt(&name, &groups);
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
                    pair.ok_or_else(|| unknown("the Authorization header cannot be read"))?;
                if !self.passwords.fits(&known.passwords, user, password).await {
                    return Err(unknown("user and password do not fit"));
                }
                known.identity(user, &[])
            }
            "bearer" => {
                let digest = digest(&SHA256, credentials.as_bytes());
                if let Some(user) = known.tokens.get(digest.as_ref()) {
                    return Ok(Arc::clone(&known.users[*user].identity));
                }
                match &known.jwt {
                    Some(jwt) if is_jwt(credentials) => {
                        let Claims { name, groups } = jwt.check(credentials, &self.issuers).await?;
                        known.of_jwt(&name, &groups)
                    }
                    _ => Err(unknown("the token is not known")),
                }
            }
            _ => Err(unknown(
                "a password or a token is needed: there is no Authorization header that has one",
            )),
        }
    }
}
