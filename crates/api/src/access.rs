//! Who may call which route: one table of all of them. A route that is not in it is for
//! administrators of everything.

use std::convert::Infallible;
use std::sync::Arc;

use axum::extract::{FromRequestParts, MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::header::WWW_AUTHENTICATE;
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode};
use varve_auth::{Authenticator, Identity, Right};
use varve_model::Matcher;

use crate::arrive::drain;
use crate::otlp::GRPC_PATH;
use crate::reply::ApiError;

/// How many bytes of a refused body are read, so that its sender finds the answer.
const REFUSED: usize = 1 << 20;

/// What a route asks of its callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Needs {
    /// Nothing: load balancers and browsers call it, and it tells nothing.
    Nothing,
    /// That they are known.
    Name,
    /// A right over their tenant's series, those that they see.
    Right(Right),
    /// The same over all series of the tenant.
    Whole(Right),
    /// The same over all tenants.
    Everything(Right),
}

fn needs(method: &Method, route: &str) -> Needs {
    use Needs::{Everything, Name, Nothing, Whole};
    let (read, write) = (Needs::Right(Right::Read), Needs::Right(Right::Write));
    let Some(api) = route.strip_prefix("/api/v1") else {
        return match route {
            // Pages and their files; what they show comes from the API.
            "/" | "/query" | "/graph" | "/alerts" | "/health" | "/series" => Nothing,
            "/ui/app.js" | "/ui/app.css" | "/ui/licenses.txt" | "/ui/icon.svg" => Nothing,
            "/-/healthy" | "/-/ready" => Nothing,
            "/version" => Name,
            "/federate" => read,
            "/v1/metrics" | "/otlp/v1/metrics" | "/metrics/{*group}" | GRPC_PATH => write,
            "/metrics" => Everything(Right::Read),
            // Rules read and write all series of their tenant.
            _ if route.starts_with("/config/v1/rules") => Whole(match *method {
                Method::GET => Right::Read,
                _ => Right::Write,
            }),
            _ => Everything(Right::Admin),
        };
    };
    match api {
        "/format_query" | "/parse_query" | "/features" | "/openapi.yaml" => Name,
        "/status/buildinfo" | "/status/runtimeinfo" | "/status/flags" | "/status/walreplay" => Name,
        "/targets" | "/targets/metadata" | "/targets/relabel_steps" => Name,
        "/scrape_pools" | "/scrape_pools/config" => Name,
        "/notifications" | "/notifications/live" => Name,
        "/query" | "/query_range" | "/query_cost" | "/query_range_cost" | "/execute" => read,
        "/query_exemplars" | "/series" | "/labels" | "/label/{name}/values" | "/metadata" => read,
        "/status/usage" | "/read" | "/rules" | "/alerts" | "/alertmanagers" | "/senders" => read,
        "/status/tsdb" | "/status/tsdb/blocks" => Whole(Right::Read),
        "/status/self_metrics" => Everything(Right::Read),
        "/write" | "/push" | "/receive" | "/otlp/v1/metrics" => write,
        "/admin/rules/backfill" | "/admin/senders/forget" | "/admin/compact" => Whole(Right::Admin),
        "/admin/queries" | "/admin/queries/end" => Whole(Right::Admin),
        _ if api.starts_with("/admin/tsdb/") => Whole(Right::Admin),
        _ => Everything(Right::Admin),
    }
}

/// A route as it stands in the table, whatever it is reached below.
fn relative(route: &str) -> &str {
    let route = route.strip_prefix("/tenant/{tenant}").unwrap_or(route);
    let route = route.strip_prefix("/prometheus").unwrap_or(route);
    if route.is_empty() { "/" } else { route }
}

fn check(identity: &Identity, needs: Needs) -> Result<(), String> {
    let name = &identity.name;
    let (right, whole, all) = match needs {
        Needs::Nothing | Needs::Name => return Ok(()),
        Needs::Right(right) => (right, false, false),
        Needs::Whole(right) => (right, true, false),
        Needs::Everything(right) => (right, true, true),
    };
    if !identity.may(right) {
        let right = format!("{right:?}").to_lowercase();
        return Err(format!("{name} may not {right} here (auth.users, allow)"));
    }
    if whole && !identity.is_whole() {
        return Err(format!("this is about all series, of which {name} has some (auth.users)"));
    }
    if all && !identity.has_all_tenants() {
        return Err(format!("this is about all tenants, of which {name} has some (auth.users)"));
    }
    Ok(())
}

/// Lets those pass who may, with their [`Identity`] for the handlers.
pub(crate) async fn admit(
    State(known): State<Arc<Authenticator>>,
    mut request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>().cloned();
    let needs = match &route {
        Some(route) => needs(request.method(), relative(route.as_str())),
        // There is no such route, which is all that is said.
        None => Needs::Nothing,
    };
    if needs == Needs::Nothing || !known.asks() {
        return next.run(request).await;
    }
    let identity = match known.identify(request.headers()).await {
        Ok(identity) => identity,
        Err(error) => {
            let mut refusal = refuse(request, error.into()).await;
            if refusal.status() == StatusCode::UNAUTHORIZED {
                let scheme =
                    if known.takes_passwords() { "Basic realm=\"Varve\"" } else { "Bearer" };
                let scheme = HeaderValue::from_static(scheme);
                refusal.headers_mut().insert(WWW_AUTHENTICATE, scheme);
            }
            return refusal;
        }
    };
    let is_administration =
        matches!(needs, Needs::Whole(Right::Admin) | Needs::Everything(Right::Admin));
    let uri = is_administration.then(|| request.uri().clone());
    let response = match check(&identity, needs) {
        Err(why) => refuse(request, ApiError::new(StatusCode::FORBIDDEN, "forbidden", why)).await,
        Ok(()) => {
            request.extensions_mut().insert(Arc::clone(&identity));
            next.run(request).await
        }
    };
    if let Some(uri) = uri {
        let status = response.status().as_u16();
        tracing::info!(user = identity.name, %uri, status, "administration");
    }
    response
}

async fn refuse(request: Request, error: ApiError) -> Response {
    drain(request.into_body(), REFUSED).await;
    error.into_response()
}

/// The series that a caller sees.
pub(crate) struct Sight(Arc<[Matcher]>);

impl Sight {
    /// Whether that is all series of the tenant.
    pub(crate) fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether something with these labels is among them.
    pub(crate) fn has<'a>(&self, label: impl Fn(&str) -> Option<&'a String>) -> bool {
        self.0.iter().all(|m| m.matches(label(m.name()).map_or("", String::as_str)))
    }
}

impl<S: Sync> FromRequestParts<S> for Sight {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self(caller(parts).map(|caller| Arc::clone(&caller.matchers)).unwrap_or_default()))
    }
}

/// Who sends a request; `None` where everybody may do everything.
pub(crate) fn caller(parts: &Parts) -> Option<&Arc<Identity>> {
    parts.extensions.get()
}
