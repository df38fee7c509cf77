//! Counts the denied write requests. Senders do not retry these requests, so their samples are lost.
//!
//! Any client can cause a denial. The counts are therefore kept only by configured user, never by a
//! tenant, a sender or another value from the request.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus::{IntCounterVec, Opts};
use tokio::time::Instant;

/// Time for which a user is reported after the last denial.
const RETENTION: Duration = Duration::from_secs(5 * 60);
/// Maximum number of users that are reported by name. An issuer of JWTs can have any number.
const MAX_USERS: usize = 100;
/// The name under which all further users are reported.
const OTHER_USERS: &str = "__other__";

/// The recently denied write requests of one user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeniedWrites {
    /// The user, or `None` for requests without a known user or a recently valid token.
    pub user: Option<String>,
    /// Whether the last request had valid credentials, but lacked a permission.
    pub is_forbidden: bool,
}

pub(crate) struct Denials {
    /// The last denial and its time, by the value of the metric's label.
    last: Mutex<BTreeMap<String, (DeniedWrites, Instant)>>,
    pub(crate) requests: IntCounterVec,
}

impl Denials {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let options = Opts::new(
            "varve_auth_denied_writes_total",
            "Total number of write requests that were denied with status 401 or 403, by user. The label \
             is empty unless the user is known or the token was valid recently.",
        );
        let requests = IntCounterVec::new(options, &["user"])?;
        requests.with_label_values(&[""]).reset();
        Ok(Self { last: Mutex::default(), requests })
    }

    pub(crate) fn record(&self, user: Option<&str>, is_forbidden: bool) {
        let mut last = self.lock_recent();
        let user = user.map(|user| {
            if last.len() < MAX_USERS || last.contains_key(user) { user } else { OTHER_USERS }
        });
        let label = user.unwrap_or_default();
        self.requests.with_label_values(&[label]).inc();
        let denied = DeniedWrites { user: user.map(str::to_owned), is_forbidden };
        last.insert(label.to_owned(), (denied, Instant::now()));
    }

    pub(crate) fn recent(&self) -> Vec<DeniedWrites> {
        self.lock_recent().values().map(|(denied, _)| denied.clone()).collect()
    }

    fn lock_recent(&self) -> MutexGuard<'_, BTreeMap<String, (DeniedWrites, Instant)>> {
        let mut last = self.last.lock();
        for (label, _) in last.extract_if(.., |_, (_, at)| at.elapsed() >= RETENTION) {
            if !label.is_empty() {
                // The counter exists, so removing it cannot fail.
                let _ = self.requests.remove_label_values(&[label]);
            }
        }
        last
    }
}
