//! Reads the user entries, passwords and JWT settings, so that a mistake affects as little as possible.
//!
//! If a file becomes invalid, only the entries that it still contains stay in effect. An entry that
//! may have been removed is *suspended*: its requests fail with an error that senders retry.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use varve_runtime::Files;
use varve_runtime::config::{parse, parse_settings};

use crate::jwt::JwtValidator;
use crate::web::is_bcrypt;
use crate::words::Words;
use crate::{Config, Identity, Section, UserConfig, WebConfig};

/// The settings that are in effect.
#[derive(Clone, Default)]
pub(crate) struct Settings {
    /// `basic_auth_users` of the web configuration.
    pub(crate) hashes: BTreeMap<String, String>,
    /// The users of `hashes` whose passwords are suspended.
    pub(crate) suspended_passwords: BTreeSet<String>,
    pub(crate) users: Vec<User>,
    pub(crate) jwt: Option<Arc<JwtValidator>>,
    pub(crate) is_jwt_suspended: bool,
}

/// One entry of `users`.
#[derive(Clone)]
pub(crate) struct User {
    pub(crate) key: UserKey,
    /// The last valid permissions. An entry without any still hides the later entries that match.
    pub(crate) identity: Option<Arc<Identity>>,
    pub(crate) is_suspended: bool,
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
        let mut next =
            Self { suspended_passwords: BTreeSet::new(), is_jwt_suspended: false, ..self.clone() };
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
        let text = files.read_text(path).inspect_err(|_| self.salvage_passwords(""))?;
        // A file is briefly empty while it is rewritten.
        let config = match text.trim().is_empty() && !self.hashes.is_empty() {
            true => Err(format!("the web configuration file {} is empty", path.display())),
            false => WebConfig::parse(&text, path),
        };
        self.hashes = config.inspect_err(|_| self.salvage_passwords(&text))?.basic_auth_users;
        Ok(())
    }

    /// Applies `text`, which is the content of an invalid web configuration file.
    fn salvage_passwords(&mut self, text: &str) {
        if let Some(ListedPasswords { basic_auth_users }) = parse_part(text) {
            let last_valid = |(user, hash): (String, String)| {
                let hash = if is_bcrypt(&hash) { hash } else { self.hashes.get(&user)?.clone() };
                Some((user, hash))
            };
            self.hashes = basic_auth_users.into_iter().filter_map(last_valid).collect();
        }
        let words = Words::new(text);
        let missing = self.hashes.iter().filter(|(user, hash)| !words.has_pair(user, hash));
        self.suspended_passwords = missing.map(|(user, _)| user.clone()).collect();
    }

    /// Parses the users file. If it is invalid, only its valid entries and removals apply.
    fn read_users_file(&mut self, files: &mut Files, path: &Path) -> Result<Config, String> {
        let text = files.read_text(path).inspect_err(|_| self.salvage_users(""))?;
        // A file is briefly empty while it is rewritten.
        let config = match text.trim().is_empty() {
            true => Err(no_users(path)),
            false => parse_settings(&text, &[])
                .map_err(|error| format!("invalid auth file {}: {error}", path.display())),
        };
        config.map(|settings| settings.value).inspect_err(|_| self.salvage_users(&text))
    }

    /// Applies `text`, which is the content of an invalid users file.
    fn salvage_users(&mut self, text: &str) {
        let words = Words::new(text);
        self.is_jwt_suspended = !words.has("jwt");
        let Some(ListedUsers { users }) = parse_part(text) else {
            for user in &mut self.users {
                let is_listed = user.key.pairs().all(|(key, value)| words.has_pair(key, &value));
                user.is_suspended = !is_listed;
            }
            return;
        };
        let user = |entry: &Value| match UserConfig::deserialize(entry) {
            Ok(config) => Some(self.user(&config, &mut Vec::new())),
            Err(_) => Some(self.unchanged_user(UserKey::deserialize(entry).ok()?)),
        };
        let listed = Vec::from_iter(users.iter().filter_map(user));
        // An entry with a misspelled key is not listed, although its values are still in the file.
        let is_damaged = |User { key, .. }: &&User| {
            let is_successor = |User { key: new, .. }: &User| {
                new == key
                    || key.token_file.is_some()
                        && key.token_file == new.token_file
                        && !new.name.is_empty()
            };
            !listed.iter().any(is_successor) && key.pairs().all(|(_, value)| words.has(&value))
        };
        let damaged = self.users.iter().filter(is_damaged);
        let suspended =
            Vec::from_iter(damaged.map(|user| User { is_suspended: true, ..user.clone() }));
        // The first match applies, so a later entry must not take the place of a suspended entry.
        self.users = [suspended, listed].concat();
    }

    fn user(&self, config: &UserConfig, errors: &mut Vec<String>) -> User {
        let UserConfig { name, group, token_file, password_hash_file, .. } = config.clone();
        let key = UserKey { name, group, token_file, password_hash_file };
        match key.validate().and_then(|()| Identity::new(config)) {
            Ok(identity) => User { key, identity: Some(Arc::new(identity)), is_suspended: false },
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
        User { identity: previous.and_then(|user| user.identity.clone()), key, is_suspended: false }
    }
}

impl UserKey {
    /// Returns the keys that are set, each with its value.
    fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        let text =
            |path: &Option<PathBuf>| path.iter().map(|path| path.display().to_string()).collect();
        let pairs = [
            ("name", self.name.clone()),
            ("group", self.group.clone()),
            ("token_file", text(&self.token_file)),
            ("password_hash_file", text(&self.password_hash_file)),
        ];
        pairs.into_iter().filter(|(_, value)| !value.is_empty())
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

/// Parses a part of an invalid file. An empty document shows nothing about the removal of entries.
fn parse_part<T: Default + DeserializeOwned>(text: &str) -> Option<T> {
    parse(text).ok().filter(|_| !text.trim().is_empty())
}

fn no_users(path: &Path) -> String {
    format!("{} defines no users", path.display())
}
