//! Series fingerprints, which identify a series without parsing its labels.
//!
//! A fingerprint is the 128-bit SipHash-1-3 of the label bytes. Its key is the SipHash of the tenant,
//! the label overrides and the protocol under the process's secret key. The key and the hash width
//! prevent a sender from constructing a collision, which would let it write to another sender's
//! series.
//!
//! The fingerprint depends on the encoding. Each protocol version and label order gives a series a
//! different fingerprint, and all of them resolve to the same series reference.

use std::hash::Hasher;

use siphasher::sip128::{Hasher128, SipHasher13};
use varve_model::TenantId;

/// A fingerprint generator with a secret key that is regenerated at every process start.
#[derive(Clone)]
pub struct Fingerprints {
    key: [u8; 16],
}

/// A fingerprint generator for the series of one tenant.
#[derive(Clone)]
pub struct TenantFingerprints(SipHasher13);

/// The kind of input that a key hashes. Each kind has its own key.
#[derive(Clone, Copy)]
pub(super) enum HashInput {
    /// The label fields of a remote write 1.0 series.
    LabelFields = 1,
    /// The concatenated symbol hashes of a remote write 2.0 series.
    SymbolHashes = 2,
    /// A symbol of a remote write 2.0 request.
    Symbol = 3,
}

/// A secret SipHash key.
#[derive(Clone, Copy)]
pub(super) struct HashKey(u64, u64);

impl Fingerprints {
    /// Creates a generator. The key must not be known to senders.
    pub fn new(key: [u8; 16]) -> Self {
        Self { key }
    }

    /// Returns the generator for one tenant.
    pub fn tenant(&self, tenant: &TenantId) -> TenantFingerprints {
        let mut fingerprints = TenantFingerprints(SipHasher13::new_with_key(&self.key));
        fingerprints.add(tenant.as_str());
        fingerprints
    }
}

impl TenantFingerprints {
    fn add(&mut self, text: &str) {
        self.0.write(&(text.len() as u64).to_le_bytes());
        self.0.write(text.as_bytes());
    }

    /// Returns a generator for series whose labels are overridden with `labels`.
    pub(super) fn with_overrides(&self, labels: &[(String, String)]) -> Self {
        let mut fingerprints = self.clone();
        for (name, value) in labels {
            fingerprints.add(name);
            fingerprints.add(value);
        }
        fingerprints
    }

    /// Derives the key for one kind of input.
    pub(super) fn key(&self, input: HashInput) -> HashKey {
        let mut hasher = self.0;
        hasher.write(&[input as u8]);
        let hash = hasher.finish128();
        HashKey(hash.h1, hash.h2)
    }
}

impl HashKey {
    #[inline]
    pub(super) fn hasher(self) -> SipHasher13 {
        SipHasher13::new_with_keys(self.0, self.1)
    }
}
