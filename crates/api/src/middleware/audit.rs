//! The audit log: one line for each change, each authenticated administrative request, and each
//! denied request. Writes of samples are not changes.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{Method, Uri};
use parking_lot::Mutex;
use varve_auth::{AccessPolicy, Right};
use varve_runtime::Clock;

use crate::permission::{Permission, Permissions};
use crate::request::audit_record::AuditRecord;
use crate::request::caller::set_client_address;
use crate::request::peer::{Network, Peer};

/// Maximum number of denials that are logged per second. Any client can cause denials.
const MAX_DENIALS_PER_SECOND: u32 = 100;
/// Maximum number of logged characters of a URI.
const MAX_URI_CHARS: usize = 2_000;
/// The logged status of a request whose client has disconnected. The change may have been made.
const CLIENT_CLOSED: u16 = 499;

/// State of the [`audit`] middleware.
pub(crate) struct Auditor {
    pub(crate) permissions: Arc<Permissions>,
    pub(crate) access: AccessPolicy,
    pub(crate) trusted_proxies: Vec<Network>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) denials: Mutex<Denials>,
}

/// The rate limit of logged denials.
#[derive(Default)]
pub(crate) struct Denials {
    second_started_at: Option<Instant>,
    logged: u32,
    suppressed: u64,
}

impl Denials {
    /// Returns the number of denials that were not logged before this one, or `None` if this one must
    /// not be logged either.
    fn pass(&mut self, now: Instant) -> Option<u64> {
        if self.second_started_at.is_none_or(|at| now >= at + Duration::from_secs(1)) {
            (self.second_started_at, self.logged) = (Some(now), 0);
        }
        if self.logged == MAX_DENIALS_PER_SECOND {
            self.suppressed += 1;
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

/// A request in flight. It is logged on drop, which also covers a canceled request.
struct Entry {
    auditor: Arc<Auditor>,
    record: AuditRecord,
    permission: Permission,
    client: Option<IpAddr>,
    method: Method,
    uri: Uri,
    status: u16,
}

impl Entry {
    /// Returns whether the request was rejected, or ended before it was authenticated.
    fn is_denied(&self) -> bool {
        let needs_user =
            || self.permission != Permission::Public && self.auditor.access.users().is_some();
        matches!(self.status, 401 | 403)
            || (self.method != Method::OPTIONS && self.record.user().is_none() && needs_user())
    }

    fn is_change(&self) -> bool {
        match self.permission {
            Permission::Tenant(Right::Write) => self.method == Method::DELETE,
            permission => !permission.is_query() && !self.method.is_safe(),
        }
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let (user, tenant) = (self.record.user(), self.record.tenant());
        let (event, suppressed) = if self.is_denied() {
            let passed = self.auditor.denials.lock().pass(self.auditor.clock.monotonic());
            let Some(suppressed) = passed else { return };
            ("request denied", Some(suppressed).filter(|count| *count > 0))
        } else if self.is_change() {
            ("change requested", None)
        } else if self.permission.is_admin() && user.is_some() {
            ("admin request", None)
        } else {
            return;
        };
        let uri: String = self.uri.to_string().chars().take(MAX_URI_CHARS).collect();
        let (client, status) = (self.client.map(tracing::field::display), self.status);
        tracing::info!(target: "audit", user, tenant, client, method = %self.method, uri, status, suppressed, "{event}");
    }
}

/// Determines the client's address for the inner layers, and logs the request if it is audited.
pub(crate) async fn audit(
    State(auditor): State<Arc<Auditor>>,
    mut request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<Peer>();
    let client = peer.map(|peer| peer.client(request.headers(), &auditor.trusted_proxies));
    set_client_address(request.headers_mut(), client);
    let (record, permission) = (AuditRecord::default(), auditor.permissions.required(&request));
    request.extensions_mut().insert(record.clone());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let mut entry =
        Entry { auditor, record, permission, client, method, uri, status: CLIENT_CLOSED };
    let response = next.run(request).await;
    entry.status = response.status().as_u16();
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excess_denials_are_counted_instead_of_logged() {
        let (mut denials, now) = (Denials::default(), Instant::now());
        assert_eq!((0..130).filter_map(|_| denials.pass(now)).count(), 100);
        assert_eq!(denials.pass(now + Duration::from_secs(1)), Some(30));
    }
}
