//! Password verification. bcrypt is slow by design, so successful checks are cached.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use ring::hmac::{self, Key, Tag};
use tokio::sync::Semaphore;
use varve_runtime::{random_bytes, spawn_blocking};

use crate::credentials::Credential;

/// Maximum number of concurrent bcrypt checks. Each uses a core for about 100 ms, and
/// unauthenticated clients can trigger them.
const MAX_CONCURRENT_CHECKS: usize = 2;

/// A bcrypt verifier with a cache of successful checks.
pub(crate) struct PasswordVerifier {
    key: Key,
    /// For each bcrypt hash, an HMAC of the password that was last verified successfully.
    verified: Mutex<HashMap<String, Tag>>,
    permits: Arc<Semaphore>,
}

impl Default for PasswordVerifier {
    fn default() -> Self {
        let key = Key::new(hmac::HMAC_SHA256, &random_bytes::<32>());
        Self {
            key,
            verified: Mutex::default(),
            permits: Arc::new(Semaphore::new(MAX_CONCURRENT_CHECKS)),
        }
    }
}

impl PasswordVerifier {
    /// Returns the credential of `user` that `password` matches. An unknown user is checked against
    /// the hashes of another user, so timing does not reveal which users exist.
    pub(crate) async fn verify<'a>(
        &self,
        users: &'a BTreeMap<String, Vec<(String, Credential)>>,
        user: &str,
        password: &str,
    ) -> Option<&'a Credential> {
        let own = users.get(user);
        let is_verified = |(hash, _): &&(String, Credential)| {
            let tag = self.verified.lock().get(hash).copied();
            tag.is_some_and(|tag| {
                hmac::verify(&self.key, password.as_bytes(), tag.as_ref()).is_ok()
            })
        };
        if let Some((_, credential)) = own.into_iter().flatten().find(is_verified) {
            return Some(credential);
        }
        for (hash, credential) in own.or(users.values().next())? {
            if self.check(hash, password).await && own.is_some() {
                let mut verified = self.verified.lock();
                let hashes: HashSet<&String> =
                    users.values().flatten().map(|(hash, _)| hash).collect();
                verified.retain(|hash, _| hashes.contains(hash));
                verified.insert(hash.clone(), hmac::sign(&self.key, password.as_bytes()));
                return Some(credential);
            }
        }
        None
    }

    async fn check(&self, hash: &str, password: &str) -> bool {
        // The semaphore is never closed.
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let (hash, password) = (hash.to_owned(), password.to_owned());
        let check = spawn_blocking(move || {
            // The check continues if the client disconnects, so it must own the permit.
            let _permit = permit;
            bcrypt::verify(password, &hash).unwrap_or(false)
        });
        check.await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn canceled_check_keeps_its_permit_until_it_ends() {
        let hash = bcrypt::hash("right", 11).unwrap();
        let verifier = PasswordVerifier::default();
        let check = tokio::time::timeout(Duration::ZERO, verifier.check(&hash, "wrong"));
        assert!(check.await.is_err());
        assert_eq!(verifier.permits.available_permits(), MAX_CONCURRENT_CHECKS - 1);
    }
}
