//! The owners of current and removed credentials, so that denied writes can name their user.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use varve_runtime::{Clock, SystemClock};

use crate::credentials::Claim;

/// Number of days for which a credential is remembered after it was last valid or last used.
const RETENTION_DAYS: i64 = 30;
const DAY_MS: i64 = 24 * 3600 * 1000;

#[derive(Serialize, Deserialize)]
struct Owner {
    /// The day on which the credential was last valid or last used, counted from the Unix epoch.
    day: i64,
    user: String,
    /// The user's tenants, or none if the user has access to all tenants.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    tenants: Vec<String>,
}

/// The owners of credentials, by [`Claim::id`]. Only configured credentials get an entry.
#[derive(Default)]
pub(crate) struct Owners(Mutex<BTreeMap<String, Owner>>);

fn today() -> i64 {
    SystemClock.now_ms() / DAY_MS
}

impl Owners {
    /// Records credentials that are valid now, each with its user. `tenants` has the tenants of each user.
    pub(crate) fn record<'a>(
        &self,
        valid: impl Iterator<Item = (Claim, &'a str)>,
        tenants: &BTreeMap<&str, Vec<String>>,
    ) {
        let owner = |user: &str| {
            let tenants = tenants.get(user).cloned().unwrap_or_default();
            Owner { day: today(), user: user.to_owned(), tenants }
        };
        let valid = Vec::from_iter(valid.map(|(claim, user)| (claim.id(), owner(user))));
        self.0.lock().extend(valid);
    }

    /// Returns the user of a credential that a client has used.
    pub(crate) fn user_of(&self, claim: &Claim) -> Option<String> {
        let (id, mut all) = (claim.id(), self.0.lock());
        let owner = all.get_mut(&id)?;
        owner.day = today();
        Some(owner.user.clone())
    }

    /// Returns the tenants that the user of a credential had when the credential was last valid.
    pub(crate) fn tenants_of(&self, claim: &Claim) -> Vec<String> {
        self.0.lock().get(&claim.id()).map(|owner| owner.tenants.clone()).unwrap_or_default()
    }

    /// Adds the newer entries of `stored`. A damaged copy has no entries.
    pub(crate) fn add(&self, stored: &[u8]) {
        let stored: BTreeMap<String, Owner> = serde_json::from_slice(stored).unwrap_or_default();
        let (mut all, oldest) = (self.0.lock(), today() - RETENTION_DAYS);
        for (id, owner) in stored {
            if all.get(&id).is_none_or(|own| own.day < owner.day) {
                all.insert(id, owner);
            }
        }
        all.retain(|_, owner| owner.day >= oldest);
    }

    pub(crate) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(&*self.0.lock()).expect("a map with string keys can be encoded")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credential_expires_only_if_it_is_not_used() {
        let [used, unused] = ["used", "unused"].map(Claim::of_token);
        let entry = |age: i64| json!({"user": "ann", "day": today() - age});
        let stored =
            json!({used.id(): entry(RETENTION_DAYS - 1), unused.id(): entry(RETENTION_DAYS + 1)});
        let (owners, day) = (Owners::default(), today());
        owners.add(stored.to_string().as_bytes());
        assert_eq!((owners.user_of(&used), owners.user_of(&unused)), (Some("ann".into()), None));
        assert!(owners.0.lock()[&used.id()].day >= day);
    }
}
