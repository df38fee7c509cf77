//! Compilation of the matchers of a request.
//!
//! The querier has charged the matchers to the memory of their query. A store compiles a large
//! pattern only once for all requests that use it at the same time.

use varve_model::{Matcher, RequestMemory};
use varve_runtime::run_cpu_intensive;
use varve_wire::convert::{ConvertError, read_matcher_within};
use varve_wire::v1;

/// Validates and compiles matchers. Large patterns are compiled without delaying other tasks, and
/// the tenants in `scope` take turns.
///
/// # Errors
/// Fails if an operator is unknown or a pattern does not compile.
pub async fn compile(
    scope: Option<&v1::Scope>,
    matchers: &[v1::Matcher],
) -> Result<Vec<Matcher>, ConvertError> {
    let compile = |memory: &RequestMemory| -> Result<Vec<Matcher>, ConvertError> {
        matchers.iter().map(|matcher| read_matcher_within(matcher, memory)).collect()
    };
    let unlimited = RequestMemory::default();
    if let Some(compiled) = unlimited.run_if_small(compile) {
        return compiled;
    }
    run_cpu_intensive(scope.map_or("", |scope| &scope.tenant), || compile(&unlimited)).await
}
