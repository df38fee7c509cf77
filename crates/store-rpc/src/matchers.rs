//! Compilation of the matchers of a request.
//!
//! The querier has charged the matchers to the memory of their query. A store compiles a large
//! pattern only once for all requests that use it at the same time.

use varve_model::{Deletion, Matcher, RequestMemory, TimeRange};
use varve_runtime::{TimeSlice, run_parser};
use varve_wire::convert::{ConvertError, read_matcher_within};
use varve_wire::v1;

/// Validates and compiles matchers. Large patterns are compiled without delaying other tasks, and
/// the tenants in `scope` take turns. Dropping the future stops it after the current pattern.
///
/// # Errors
/// Fails if an operator is unknown or a pattern does not compile.
pub async fn compile(
    scope: Option<&v1::Scope>,
    matchers: &[v1::Matcher],
) -> Result<Vec<Matcher>, ConvertError> {
    Compiler::new(scope).matchers(matchers).await
}

/// Compiles several selectors like [`compile`].
///
/// # Errors
/// Fails like [`compile`].
pub async fn compile_selectors(
    scope: Option<&v1::Scope>,
    selectors: &[v1::MatcherSet],
) -> Result<Vec<Vec<Matcher>>, ConvertError> {
    Compiler::new(scope).selectors(selectors).await
}

/// Compiles the deletions of `scope` like [`compile`].
///
/// # Errors
/// Fails like [`compile`].
pub async fn compile_deletions(scope: &v1::Scope) -> Result<Vec<Deletion>, ConvertError> {
    let (mut compiler, mut all) = (Compiler::new(Some(scope)), Vec::new());
    for v1::Deletion { version, selectors, start, end } in &scope.deletions {
        let selectors = compiler.selectors(selectors).await?;
        all.push(Deletion { version: *version, selectors, range: TimeRange::new(*start, *end) });
    }
    Ok(all)
}

struct Compiler<'a> {
    tenant: &'a str,
    slice: TimeSlice,
}

impl<'a> Compiler<'a> {
    fn new(scope: Option<&'a v1::Scope>) -> Self {
        Self { tenant: scope.map_or("", |scope| &scope.tenant), slice: TimeSlice::default() }
    }

    async fn selectors(
        &mut self,
        sets: &[v1::MatcherSet],
    ) -> Result<Vec<Vec<Matcher>>, ConvertError> {
        let mut all = Vec::with_capacity(sets.len());
        for set in sets {
            all.push(self.matchers(&set.matchers).await?);
        }
        Ok(all)
    }

    async fn matchers(&mut self, matchers: &[v1::Matcher]) -> Result<Vec<Matcher>, ConvertError> {
        let (unlimited, mut all) = (RequestMemory::default(), Vec::with_capacity(matchers.len()));
        for matcher in matchers {
            self.slice.pause_if_over().await;
            let compile = |memory: &RequestMemory| read_matcher_within(matcher, memory);
            let compiled = match unlimited.run_if_small(compile) {
                Some(compiled) => compiled?,
                None => run_parser(self.tenant, || compile(&unlimited)).await?,
            };
            // The time of a compilation is about proportional to the size of its result.
            self.slice.spend(compiled.memory());
            all.push(compiled);
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use varve_model::MatchOp;
    use varve_wire::convert;

    use super::*;

    #[tokio::test]
    async fn deletions_round_trip() {
        let all =
            vec![Matcher::equal("job", "a"), Matcher::new(MatchOp::NotRegex, "a", "b+").unwrap()];
        let selectors = vec![all, Vec::new()];
        let original = Deletion { version: 3, selectors, range: TimeRange::new(-5, 7) };
        let scope =
            v1::Scope { deletions: vec![convert::deletion(&original)], ..Default::default() };
        assert_eq!(compile_deletions(&scope).await, Ok(vec![original]));
    }
}
