//! Reads the user entries, passwords and JWT settings, so that a mistake affects as little as possible.
//!
//! If a file becomes invalid, its previous values stay in effect, except for the users and
//! credentials that are evidently gone from it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use varve_runtime::Files;
use varve_runtime::config::{parse, parse_settings};

use crate::jwt::JwtValidator;
use crate::web::is_bcrypt;
use crate::{Config, Identity, Section, UserConfig, WebConfig};

/// The settings that are in effect.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    /// `basic_auth_users` of the web configuration.
    pub(crate) hashes: BTreeMap<String, String>,
    pub(crate) users: Vec<User>,
    pub(crate) jwt: Option<Arc<JwtValidator>>,
}

/// One entry of `users`.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) key: UserKey,
    /// The last valid permissions. An entry without any still hides the later entries that match.
    pub(crate) identity: Option<Arc<Identity>>,
}

/// The keys of an entry that select its user or group.
#[derive(Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub(crate) struct UserKey {
    pub(crate) name: String,
    pub(crate) group: String,
    pub(crate) token_file: Option<PathBuf>,
    pub(crate) password_hash_file: Option<PathBuf>,
}

/// The part of an invalid users file that shows who is still listed.
#[derive(Default, Deserialize)]
struct ListedUsers {
    users: Vec<Value>,
    jwt: Option<IgnoredAny>,
}

/// The part of an invalid web configuration file that shows who is still listed.
#[derive(Default, Deserialize)]
struct ListedPasswords {
    basic_auth_users: BTreeMap<String, String>,
}

impl Settings {
    /// Returns the settings that replace these, and adds the mistakes in them to `errors`.
    pub(crate) fn reread(
        &self,
        files: &mut Files,
        (web, section): (Option<&Path>, &Section),
        errors: &mut Vec<String>,
    ) -> Self {
        let mut next = self.clone();
        if let Some(path) = web {
            errors.extend(next.read_passwords(files, path).err());
        }
        let config = match &section.file {
            None => Ok(section.inline.clone()),
            Some(path) => next.read_users_file(files, path),
        };
        let config = match config {
            Ok(config) => config,
            Err(error) => {
                errors.push(error);
                return next;
            }
        };
        next.users = config.users.iter().map(|user| self.user(user, errors)).collect();
        match config.jwt.as_ref().map(|jwt| JwtValidator::new(jwt, files)).transpose() {
            Ok(jwt) => next.jwt = jwt.map(Arc::new),
            Err(error) => errors.push(error),
        }
        match &section.file {
            _ if !config.users.is_empty() => {}
            Some(path) => errors.push(no_users(path)),
            None if config.jwt.is_some() => errors.push(
                "`jwt` requires `users`; otherwise every account that the issuer authenticates \
                 would have access"
                    .to_owned(),
            ),
            None => {}
        }
        next
    }

    /// Replaces the passwords. If the file is invalid, only its valid hashes and removals apply.
    fn read_passwords(&mut self, files: &mut Files, path: &Path) -> Result<(), String> {
        let text = files.read_text(path)?;
        let config = WebConfig::parse(&text, path).inspect_err(|_| {
            let Ok(ListedPasswords { basic_auth_users }) = parse(&text) else {
                let all = Vec::from_iter(std::mem::take(&mut self.hashes));
                self.hashes = mentioned(&text, all, |(user, _)| user.clone()).into_iter().collect();
                return;
            };
            let last_valid = |(user, hash): (String, String)| {
                let hash = if is_bcrypt(&hash) { hash } else { self.hashes.get(&user)?.clone() };
                Some((user, hash))
            };
            self.hashes = basic_auth_users.into_iter().filter_map(last_valid).collect();
        })?;
        self.hashes = config.basic_auth_users;
        Ok(())
    }

    /// Parses the users file. If it is invalid, only its valid entries and removals apply.
    fn read_users_file(&mut self, files: &mut Files, path: &Path) -> Result<Config, String> {
        let text = files.read_text(path)?;
        // A file is briefly empty while it is rewritten.
        if text.is_empty() {
            return Err(no_users(path));
        }
        parse_settings(&text, &[]).map(|settings| settings.value).map_err(|error| {
            if let Ok(ListedUsers { users, jwt }) = parse(&text) {
                let user = |entry: &Value| match UserConfig::deserialize(entry) {
                    Ok(config) => Some(self.user(&config, &mut Vec::new())),
                    Err(_) => Some(self.unchanged_user(UserKey::deserialize(entry).ok()?)),
                };
                self.users = users.iter().filter_map(user).collect();
                self.jwt = jwt.and(self.jwt.take());
            } else {
                self.users = mentioned(&text, self.users.clone(), |user| user.key.mark());
            }
            format!("invalid auth file {}: {error}", path.display())
        })
    }

    fn user(&self, config: &UserConfig, errors: &mut Vec<String>) -> User {
        let UserConfig { name, group, token_file, password_hash_file, .. } = config.clone();
        let key = UserKey { name, group, token_file, password_hash_file };
        match key.validate().and_then(|()| Identity::new(config)) {
            Ok(identity) => User { key, identity: Some(Arc::new(identity)) },
            Err(error) => {
                errors.push(error);
                self.unchanged_user(key)
            }
        }
    }

    /// Returns an entry with the permissions that it has in these settings.
    fn unchanged_user(&self, key: UserKey) -> User {
        let has_name = |user: &&User| user.key.name == key.name && user.key.group == key.group;
        let previous = match Vec::from_iter(self.users.iter().filter(has_name))[..] {
            [only] => Some(only),
            _ => self.users.iter().find(|user| user.key == key),
        };
        User { identity: previous.and_then(|user| user.identity.clone()), key }
    }
}

impl UserKey {
    /// Returns the text by which the entry can be found in its file.
    fn mark(&self) -> String {
        match self.token_file.as_ref().or(self.password_hash_file.as_ref()) {
            Some(path) => path.display().to_string(),
            None => format!("{}{}", self.name, self.group),
        }
    }

    fn validate(&self) -> Result<(), String> {
        if self.name.is_empty() == self.group.is_empty() {
            return Err("each entry of `users` must have either a name or a group".to_owned());
        }
        match self.token_file.as_ref().or(self.password_hash_file.as_ref()) {
            Some(path) if self.name.is_empty() => {
                Err(format!("the entry of `users` with the file {} has no name", path.display()))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the entries whose marks occur in `text`, which is not valid YAML. A text without any mark is
/// a damaged file rather than an edit, and removes no entry.
fn mentioned<T>(text: &str, entries: Vec<T>, mark: impl Fn(&T) -> String) -> Vec<T> {
    let is_of_word = |c: char| c.is_alphanumeric() || "-_./@".contains(c);
    let occurs = |entry: &T| {
        let mark = mark(entry);
        text.lines().filter(|line| !line.trim_start().starts_with('#')).any(|line| {
            line.match_indices(mark.as_str()).any(|(at, _)| {
                !line[..at].ends_with(is_of_word)
                    && !line[at + mark.len()..].starts_with(is_of_word)
            })
        })
    };
    let (found, missing): (Vec<T>, Vec<T>) = entries.into_iter().partition(occurs);
    if found.is_empty() { missing } else { found }
}

fn no_users(path: &Path) -> String {
    format!("{} defines no users", path.display())
}
