//! The tokens and passwords of all users, with their use, and the credentials that were valid recently.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use prometheus::{IntCounter, IntCounterVec, Opts};
use ring::digest::{SHA256, digest};
use tokio::time::Instant;
use varve_runtime::Files;

use crate::UserConfig;
use crate::web::is_bcrypt;

/// Time for which a removed credential is still attributed to its user.
const RETIRED_RETENTION: Duration = Duration::from_secs(24 * 3600);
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
    /// The user and the time of removal of each claim that was valid recently.
    retired: BTreeMap<Claim, (String, Instant)>,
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

/// Returns the lines of a user's credential file.
fn read_lines(
    files: &mut Files,
    user: &UserConfig,
    key: &str,
    path: &Path,
) -> Result<Vec<String>, String> {
    if user.name.is_empty() {
        return Err(format!("the entry of `users` with {key} {} has no name", path.display()));
    }
    let text = files.read_text(path)?;
    Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
}

impl Credentials {
    /// Reads the files of `users`. `hashes` is `basic_auth_users` of the web configuration.
    pub(crate) fn read(
        files: &mut Files,
        users: &[UserConfig],
        hashes: BTreeMap<String, String>,
        requests: &IntCounterVec,
    ) -> Result<Self, String> {
        let (mut tokens, mut hashes) = (Vec::new(), Vec::from_iter(hashes));
        for (index, user) in users.iter().enumerate() {
            if let Some(path) = &user.token_file {
                let lines = read_lines(files, user, "token_file", path)?;
                if lines.is_empty() || lines.iter().any(|token| token.len() < MIN_TOKEN_LENGTH) {
                    let path = path.display();
                    return Err(format!(
                        "invalid token_file {path}: each token must have at least {MIN_TOKEN_LENGTH} characters"
                    ));
                }
                tokens.extend(lines.into_iter().map(|token| (index, token)));
            }
            if let Some(path) = &user.password_hash_file {
                let lines = read_lines(files, user, "password_hash_file", path)?;
                if lines.is_empty() || !lines.iter().all(|hash| is_bcrypt(hash)) {
                    let path = path.display();
                    return Err(format!(
                        "invalid password_hash_file {path}: each line must be a bcrypt hash"
                    ));
                }
                hashes.extend(lines.into_iter().map(|hash| (user.name.clone(), hash)));
            }
        }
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
        let token = |(index, token): (usize, String)| {
            (Claim::of_token(&token), (index, credential(&users[index].name, &token)))
        };
        let mut passwords = BTreeMap::<_, Vec<_>>::new();
        for (user, hash) in hashes {
            let credential = credential(&user, &hash);
            passwords.entry(user).or_default().push((hash, credential));
        }
        Ok(Self {
            tokens: tokens.into_iter().map(token).collect(),
            passwords,
            retired: BTreeMap::new(),
        })
    }

    fn all(&self) -> impl Iterator<Item = (Claim, &Credential)> {
        let tokens = self.tokens.iter().map(|(claim, (_, token))| (claim.clone(), token));
        let passwords = self.passwords.values().flatten();
        tokens.chain(
            passwords.map(|(_, password)| (Claim::UserName(password.user.clone()), password)),
        )
    }

    /// Records that these credentials replace `previous`, and removes the obsolete counters.
    pub(crate) fn succeed(&mut self, previous: &Self, requests: &IntCounterVec) {
        let labels =
            |credential: &Credential| [credential.user.clone(), credential.fingerprint.clone()];
        let current: BTreeSet<_> = self.all().map(|(_, credential)| labels(credential)).collect();
        self.retired.clone_from(&previous.retired);
        self.retired.retain(|_, (_, at)| at.elapsed() < RETIRED_RETENTION);
        for (claim, removed) in previous.all().filter(|(_, old)| !current.contains(&labels(old))) {
            // The counter is absent if the file had the same line twice.
            let _ = requests.remove_label_values(&labels(removed));
            self.retired.insert(claim, (removed.user.clone(), Instant::now()));
        }
    }

    /// Returns the user to whom `claim` refers, or has referred recently.
    pub(crate) fn known_user<'a>(&'a self, claim: &'a Claim) -> Option<&'a str> {
        let current = match claim {
            Claim::UserName(name) => self.passwords.contains_key(name).then_some(name),
            Claim::TokenDigest(_) => self.tokens.get(claim).map(|(_, token)| &token.user),
        };
        let retired = self.retired.get(claim).filter(|(_, at)| at.elapsed() < RETIRED_RETENTION);
        current.or(retired.map(|(user, _)| user)).map(String::as_str)
    }

    /// Returns whether `name` has a token or a password.
    pub(crate) fn has_user(&self, name: &str) -> bool {
        self.passwords.contains_key(name)
            || self.tokens.values().any(|(_, token)| token.user == name)
    }
}
