//! Series fingerprints, which identify a series without parsing its labels.
//!
//! A fingerprint is the 128-bit SipHash-1-3 of the tenant and the label bytes under a secret key.
//! The key and the hash width prevent a sender from constructing a collision, which would let it
//! write to another sender's series.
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
pub struct TenantFingerprints {
    plain: SipHasher13,
    tenant: SipHasher13,
}

impl Fingerprints {
    /// Creates a generator. The key must not be known to senders.
    pub fn new(key: [u8; 16]) -> Self {
        Self { key }
    }

    /// Returns the generator for one tenant.
    pub fn tenant(&self, tenant: &TenantId) -> TenantFingerprints {
        let plain = SipHasher13::new_with_key(&self.key);
        let mut hasher = plain;
        hasher.write(&(tenant.as_str().len() as u64).to_le_bytes());
        hasher.write(tenant.as_str().as_bytes());
        TenantFingerprints { plain, tenant: hasher }
    }
}

impl TenantFingerprints {
    /// Returns a generator for series whose labels are overridden with `labels`.
    pub(super) fn with_overrides(&self, labels: &[(String, String)]) -> Self {
        let Self { plain, mut tenant } = self.clone();
        for text in labels.iter().flat_map(|(name, value)| [name, value]) {
            tenant.write(&(text.len() as u64).to_le_bytes());
            tenant.write(text.as_bytes());
        }
        Self { plain, tenant }
    }

    /// Returns the fingerprint of a remote write 1.0 series. Each element of `runs` holds the
    /// encoded bytes of adjacent label fields.
    pub(super) fn runs(&self, runs: &[&[u8]]) -> u128 {
        let mut hasher = self.tenant;
        hasher.write(&[1]);
        for run in runs {
            hasher.write(run);
        }
        hasher.finish128().as_u128()
    }

    /// Returns the hash of one symbol of a remote write 2.0 request.
    pub(super) fn symbol(&self, symbol: &[u8]) -> [u8; 16] {
        let mut hasher = self.plain;
        hasher.write(symbol);
        hasher.finish128().as_bytes()
    }

    /// Returns the fingerprint of a remote write 2.0 series from the hashes of its symbols.
    pub(super) fn symbols<'a>(&self, hashes: impl Iterator<Item = &'a [u8; 16]>) -> u128 {
        let mut hasher = self.tenant;
        hasher.write(&[2]);
        for hash in hashes {
            hasher.write(hash);
        }
        hasher.finish128().as_u128()
    }
}
