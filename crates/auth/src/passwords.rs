//! Password verification. bcrypt is slow by design, so successful checks are cached.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use ring::hmac::{self, Key, Tag};
use tokio::sync::Semaphore;
use varve_runtime::{random_bytes, spawn_blocking};

/// Maximum number of concurrent bcrypt checks. Each uses a core for about 100 ms, and
/// unauthenticated clients can trigger them.
const MAX_CONCURRENT_CHECKS: usize = 2;

/// A bcrypt verifier with a cache of successful checks.
pub(crate) struct PasswordVerifier {
    key: Key,
    /// For each user, an HMAC of the bcrypt hash and the password that were last verified
    /// successfully.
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
    /// Returns whether `password` is correct for `user`. The check takes just as long for an
    /// unknown user, so timing does not reveal which users exist.
    pub(crate) async fn verify(
        &self,
        users: &BTreeMap<String, String>,
        user: &str,
        password: &str,
    ) -> bool {
        let Some(any_hash) = users.values().next() else { return false };
        let (hash, exists) = users.get(user).map_or((any_hash, false), |hash| (hash, true));
        let proof = [hash.as_bytes(), &[0], password.as_bytes()].concat();
        let verified = self.verified.lock().get(user).copied();
        if verified.is_some_and(|tag| hmac::verify(&self.key, &proof, tag.as_ref()).is_ok()) {
            return exists;
        }
        // The semaphore is never closed.
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let (hash, password) = (hash.clone(), password.to_owned());
        let check = spawn_blocking(move || {
            // The check continues if the client disconnects, so it must own the permit.
            let _permit = permit;
            bcrypt::verify(password, &hash).unwrap_or(false)
        });
        let is_valid = check.await.unwrap_or(false) && exists;
        if is_valid {
            self.verified.lock().insert(user.to_owned(), hmac::sign(&self.key, &proof));
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn canceled_check_keeps_its_permit_until_it_ends() {
        let users = BTreeMap::from([("ann".to_owned(), bcrypt::hash("right", 11).unwrap())]);
        let verifier = PasswordVerifier::default();
        let check = tokio::time::timeout(Duration::ZERO, verifier.verify(&users, "ann", "wrong"));
        assert!(check.await.is_err());
        assert_eq!(verifier.permits.available_permits(), MAX_CONCURRENT_CHECKS - 1);
    }
}
