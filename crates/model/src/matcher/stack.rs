//! Provides the stack that the compilation of a deeply nested pattern needs.
//!
//! The `regex` crate and [`super::shape`] recurse for each level of nesting. The deepest pattern
//! that Go accepts needs several megabytes of stack, depending on how the crates were optimized.

use std::panic::resume_unwind;
use std::thread;

use super::MatcherError;

/// Maximum number of groups in a pattern that is compiled on the caller's stack.
const MAX_INLINE_GROUPS: usize = 32;
/// Stack size for all other patterns, in bytes. Only the used part occupies memory.
const STACK_BYTES: usize = 64 << 20;

/// Runs `compile` on a stack that is large enough for `pattern`.
pub(super) fn with_stack_for<T: Send>(
    pattern: &str,
    compile: impl FnOnce() -> Result<T, MatcherError> + Send,
) -> Result<T, MatcherError> {
    if pattern.matches('(').nth(MAX_INLINE_GROUPS).is_none() {
        return compile();
    }
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("regex".to_owned()).stack_size(STACK_BYTES);
        let thread = builder.spawn_scoped(scope, compile).map_err(|error| MatcherError {
            reason: format!("failed to start a thread for the compilation: {error}"),
        })?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
