//! The tokens and passwords of all users, and the files that contain them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prometheus::{IntCounter, IntCounterVec, Opts};
use ring::digest::{SHA256, digest};
use varve_runtime::Files;

use crate::settings::Settings;
use crate::web::is_bcrypt;

const MIN_TOKEN_LENGTH: usize = 16;

/// The value by which a request names a user. Looking up a digest does not leak the token through
/// timing.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Claim {
    TokenDigest(Vec<u8>),
    UserName(String),
}

impl Claim {
    pub(crate) fn of_token(token: &str) -> Self {
        Self::TokenDigest(digest(&SHA256, token.as_bytes()).as_ref().to_vec())
    }

    /// Returns the name under which the claim is stored. It has 72 bits of a token's digest.
    pub(crate) fn id(&self) -> String {
        match self {
            Self::TokenDigest(digest) => format!("token:{}", URL_SAFE_NO_PAD.encode(&digest[..9])),
            Self::UserName(name) => format!("password:{name}"),
        }
    }
}

/// A defect of the users or their files, with which the other users keep working.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A users file or web configuration file has become invalid. The process would not restart.
    Settings(String),
    /// A credential file is unreadable, or one of its credentials is not accepted.
    Credential(String),
    /// A credential file is empty, which may be intended.
    EmptyFile(String),
}

impl Mistake {
    /// Returns the description, which names the file and contains no credential.
    pub fn text(&self) -> &str {
        let (Self::Settings(text) | Self::Credential(text) | Self::EmptyFile(text)) = self;
        text
    }
}

/// One token or password.
#[derive(Clone)]
pub(crate) struct Credential {
    pub(crate) user: String,
    /// The first eight hexadecimal digits of the SHA-256 digest of the token or the bcrypt hash.
    fingerprint: String,
    pub(crate) requests: IntCounter,
}

/// The credentials of one version of the configuration.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    /// The tokens, each with the index of its user entry.
    pub(crate) tokens: BTreeMap<Claim, (usize, Credential)>,
    /// The bcrypt hashes, by user name.
    pub(crate) passwords: BTreeMap<String, Vec<(String, Credential)>>,
}

/// Returns the counter of requests by user and credential.
pub(crate) fn request_counter() -> prometheus::Result<IntCounterVec> {
    let options = Opts::new(
        "varve_auth_requests_total",
        "Total number of requests that were authenticated with a token or a password, by user and by \
         fingerprint of the credential.",
    );
    IntCounterVec::new(options, &["user", "credential"])
}

/// A kind of credential file.
struct FileKind {
    key: &'static str,
    is_valid: fn(&str) -> bool,
    requirement: &'static str,
}

const TOKENS: FileKind = FileKind {
    key: "token_file",
    is_valid: is_token,
    requirement: "a token must have at least 16 ASCII characters, without spaces or enclosing quotes",
};
const HASHES: FileKind = FileKind {
    key: "password_hash_file",
    is_valid: is_bcrypt,
    requirement: "each line must be a bcrypt hash",
};

fn is_token(text: &str) -> bool {
    let is_quoted = text.starts_with(['"', '\'', '`']) && text.ends_with(&text[..1]);
    text.len() >= MIN_TOKEN_LENGTH && text.bytes().all(|byte| byte.is_ascii_graphic()) && !is_quoted
}

/// Returns the valid credentials in a file of `user`. A comment starts with a word that starts with `#`.
fn read_file(
    files: &mut Files,
    (user, path): (&str, &Path),
    FileKind { key, is_valid, requirement }: &FileKind,
    mistakes: &mut Vec<Mistake>,
) -> Vec<String> {
    let bytes = match files.read(path) {
        Ok(bytes) => bytes,
        Err(error) => {
            mistakes.push(Mistake::Credential(format!("{key} of user {user:?}: {error}")));
            return Vec::new();
        }
    };
    let (text, file) =
        (String::from_utf8_lossy(&bytes), format!("{key} {} of user {user:?}", path.display()));
    let (mut valid, mut first_invalid) = (Vec::new(), None);
    for (number, line) in (1..).zip(text.lines()) {
        // Concatenated files have a byte order mark in a later line.
        let line = line.trim_start_matches('\u{feff}');
        let words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
        match Vec::from_iter(words)[..] {
            [] => {}
            [word] if is_valid(word) => valid.push(word.to_owned()),
            _ => first_invalid = first_invalid.or(Some(number)),
        }
    }
    if let Some(number) = first_invalid {
        let text = format!("line {number} of {file} is invalid: {requirement}");
        mistakes.push(Mistake::Credential(text));
    } else if valid.is_empty() {
        mistakes.push(Mistake::EmptyFile(format!("{file} has no credentials")));
    }
    valid
}

impl Credentials {
    /// Reads the files of all users. A mistake in a file disables only the credentials that it concerns.
    pub(crate) fn read(
        files: &mut Files,
        Settings { users, hashes, .. }: &Settings,
        requests: &IntCounterVec,
        mistakes: &mut Vec<Mistake>,
    ) -> Self {
        let (mut tokens, mut hashes) = (BTreeMap::new(), Vec::from_iter(hashes.clone()));
        let mut shared = BTreeSet::new();
        let keys = users.iter().map(|user| &user.key).enumerate();
        for (index, key) in keys.filter(|(_, key)| !key.name.is_empty()) {
            if let Some(path) = &key.token_file {
                for token in read_file(files, (&key.name, path), &TOKENS, mistakes) {
                    let owner = &users[*tokens.entry(token.clone()).or_insert(index)].key.name;
                    if *owner != key.name {
                        mistakes.push(Mistake::Credential(format!(
                            "token_file {} of user {:?} has a token of user {owner:?}; give each \
                             user a separate token",
                            path.display(),
                            key.name
                        )));
                        shared.insert(token);
                    }
                }
            }
            if let Some(path) = &key.password_hash_file {
                let lines = read_file(files, (&key.name, path), &HASHES, mistakes);
                hashes.extend(lines.into_iter().map(|hash| (key.name.clone(), hash)));
            }
        }
        // The holder of a shared token may be either user, so the token gets the rights of neither.
        tokens.retain(|token, _| !shared.contains(token));
        let credential = |user: &str, secret: &str| {
            let digest = digest(&SHA256, secret.as_bytes());
            let start =
                digest.as_ref()[..4].iter().fold(0, |start, byte| start << 8 | u32::from(*byte));
            let fingerprint = format!("{start:08x}");
            Credential {
                user: user.to_owned(),
                requests: requests.with_label_values(&[user, &fingerprint]),
                fingerprint,
            }
        };
        let token = |(token, index): (String, usize)| {
            (Claim::of_token(&token), (index, credential(&users[index].key.name, &token)))
        };
        let mut passwords = BTreeMap::<_, Vec<_>>::new();
        for (user, hash) in hashes {
            let credential = credential(&user, &hash);
            passwords.entry(user).or_default().push((hash, credential));
        }
        Self { tokens: tokens.into_iter().map(token).collect(), passwords }
    }

    fn all(&self) -> impl Iterator<Item = (Claim, &Credential)> {
        let tokens = self.tokens.iter().map(|(claim, (_, token))| (claim.clone(), token));
        let passwords = self.passwords.values().flatten();
        tokens.chain(
            passwords.map(|(_, password)| (Claim::UserName(password.user.clone()), password)),
        )
    }

    /// Returns each claim with its user.
    pub(crate) fn claims(&self) -> impl Iterator<Item = (Claim, &str)> {
        self.all().map(|(claim, credential)| (claim, credential.user.as_str()))
    }

    /// Removes the counters of the credentials that only `previous` has.
    pub(crate) fn remove_counters(&self, previous: &Self, requests: &IntCounterVec) {
        let labels = |(_, credential): (Claim, &Credential)| {
            [credential.user.clone(), credential.fingerprint.clone()]
        };
        let current: BTreeSet<_> = self.all().map(labels).collect();
        for removed in previous.all().map(labels).filter(|old| !current.contains(old)) {
            // The counter is absent if the file had the same line twice.
            let _ = requests.remove_label_values(&removed);
        }
    }
}
